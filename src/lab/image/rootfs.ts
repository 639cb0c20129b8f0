/** Builds the base image's root file system as a plain tar archive for `docker import`. */
import { writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { baseLayer, basicRoot } from "./library.ts";

/** Writes the archive to `target`. Downloaded packages are stored in `cache`. */
export async function buildRootfs(target: string, cache = join(dirname(target), "packages")): Promise<void> {
  writeFileSync(target, (await baseLayer(await basicRoot(cache))).tar);
}
