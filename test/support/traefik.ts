/** conda-forge's Traefik, unpacked in `.cache/traefik`. */
import { join } from "node:path";
import { condaPrefix, whyNoConda } from "./conda.ts";

export const whyNoTraefik = (): string | false => whyNoConda("traefik");

/** The path of the program. The first call needs micromamba and a network. */
export const traefikProgram = (): string => join(condaPrefix("traefik", "traefik=3"), "bin/traefik");
