/** Merges the sources of settings. Flags take precedence over the configuration file, and both over Docker's file. */
import { readFileSync } from "node:fs";
import { errnoOf, SkeinError } from "../base/errors.ts";
import { decodeConfigText, type FileExceptions, fromFile, settingNamed, type Values } from "./config-file.ts";
import { DOCKER_CONFIG, providesDockerUnits } from "./docker-units.ts";

export const SKEIN_CONFIG = "/etc/skein/skeind.json";
/** The setting that lists the keys to skip in Docker's file. */
export const IGNORED_KEYS = "docker-config-ignore";

/** What became of the settings in Docker's file. */
export interface DockerImport {
  readonly path: string;
  readonly taken: readonly string[];
  /** Sockets and directories, which are never imported. */
  readonly left: readonly string[];
  /** The remaining settings for which Skein's flags or file give a different value. */
  readonly overridden: readonly string[];
}

const unreadable: Readonly<Record<string, string>> = {
  ENOENT: "no such file",
  EISDIR: "a directory, not a file",
  EACCES: "permission denied",
};

function readFile(path: string, mustExist: boolean, exceptions?: FileExceptions): Values {
  try {
    return fromFile(decodeConfigText(readFileSync(path), path), path, exceptions);
  } catch (error) {
    const reason = unreadable[errnoOf(error) ?? ""];
    if (!reason) throw error;
    if (!mustExist && errnoOf(error) === "ENOENT") return new Map();
    const hint =
      errnoOf(error) === "EACCES" ? "run it with sudo" : "check the path; a file that contains {} selects the defaults";
    throw new SkeinError("invalid", `${path}: ${reason}`, { hint });
  }
}

export function mergeSources(flags: Values): { values: Values; fromDocker: DockerImport | undefined } {
  const file = flags.get("config-file")?.at(-1) ?? SKEIN_CONFIG;
  const own: Values = new Map([...readFile(file, flags.has("config-file")), ...flags]);
  // Docker's file is imported by default only into the host's own engine. A daemon with another configuration file,
  // such as one in a lab, is not that engine.
  const path =
    own.get("docker-config")?.at(-1) ?? (file === SKEIN_CONFIG && providesDockerUnits() ? DOCKER_CONFIG : "");
  if (!path) return { values: own, fromDocker: undefined };
  const isPlace = (name: string) => settingNamed(name)?.place === true;
  const isUnused = (name: string) => isPlace(name) || own.has(name);
  // As in Docker, the file may be missing if it has the default path.
  const theirs = readFile(path, path !== DOCKER_CONFIG, { isUnused, ignored: own.get(IGNORED_KEYS) ?? [] });
  const names = [...theirs.keys()];
  const differs = (name: string) => JSON.stringify(own.get(name)) !== JSON.stringify(theirs.get(name));
  return {
    values: new Map([...[...theirs].filter(([name]) => !isUnused(name)), ...own]),
    fromDocker: {
      path,
      taken: names.filter((name) => !isUnused(name)),
      left: names.filter(isPlace),
      overridden: names.filter((name) => own.has(name) && !isPlace(name) && differs(name)),
    },
  };
}
