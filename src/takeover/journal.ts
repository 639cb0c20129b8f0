/**
 * The journal of a conversion: what the source engine held, and which steps have finished. Each step can be repeated,
 * so a command that was interrupted anywhere continues with the first unfinished one.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { conflict, messageOf, SkeinError } from "../base/errors.ts";
import { bool, type Decoded, dict, int, list, optional, str, struct } from "../base/go-json.ts";
import { makeDirectory, readFileIfAny, syncDirectory, writeFileAtomic } from "../base/storage/file.ts";
import { lockFile } from "../kernel/lock.ts";
import { dockerInstallation } from "./engines/discovery.ts";
import { engineInfo, inspectedContainer, inspectedNetwork, inspectedVolume, listedImage } from "./inventory.ts";

const FORMAT = 1;

const movedContainer = struct({
  /** The container as the source engine shows it after it has stopped. */
  stopped: inspectedContainer,
  /** The container before the conversion changed it: running or not, with its restart policy and addresses. */
  before: inspectedContainer,
  /** The directory of its writable layer; "" if the storage driver has none. */
  layer: str,
  /** The directory of its log files. */
  logs: str,
  /** The container had --rm, so the source engine has deleted it. `layer` and `logs` are copies. */
  vanished: bool,
  /** Its id in Docker, if Docker had to create it. */
  newId: str,
});
export type MovedContainer = Decoded<typeof movedContainer>;

const dependentUnit = struct({
  name: str,
  /** Whether the unit is stopped before the containers are recorded. */
  stops: bool,
  /** Whether a drop-in keeps the unit from starting during the conversion. */
  isHeld: bool,
  /** Whether the unit is started after the conversion. */
  starts: bool,
  /** The unit was still starting. It may never finish, so the conversion does not wait when it starts it again. */
  wasActivating: bool,
});
export type DependentUnit = Decoded<typeof dependentUnit>;

const conversion = struct({
  /** A timestamp that names the directories in which the source engine's files are kept. */
  stamp: str,
  done: list(str),
  /** Set once the target engine may have acted as this node. From then on, the conversion can only continue. */
  committed: bool,
  undoing: bool,
  finished: bool,
  info: engineInfo,
  inSwarm: bool,
  /** The hash of the unlock key, with which a resumed command verifies the key; "" if the node is not locked. */
  keyHash: str,
  containers: list(movedContainer),
  networks: list(inspectedNetwork),
  volumes: list(inspectedVolume),
  /** The volumes that plugins have; `volumes` are the local ones. */
  pluginVolumes: list(inspectedVolume),
  /** The ids of the managed plugins that move. */
  plugins: list(str),
  /** The volumes of the containers that stay behind, which must not become prunable. */
  held: list(str),
  /** The user's other files and directories in the source's `volumes` directory. */
  strays: list(str),
  /** The source is a skeind that does not run, so its objects are read from its files. */
  fromDisk: bool,
  /** The systemd units that depend on the engine. */
  units: list(dependentUnit),
  /** Skein provides docker.service whenever this conversion starts it. */
  hasDockerUnits: bool,
  /** For the comparison afterwards: the fields of images and of the swarm's objects, as hashes. */
  fingerprints: dict(dict(str)),
  /** For a return to Docker: maps each image's ID in Skein to the same image with its ID in Docker. */
  images: dict(listedImage),
  /** On a manager: what must be unchanged afterwards. */
  summary: struct({
    readyNodes: list(struct({ id: str, hostname: str })),
    tasks: list(struct({ id: str, name: str, nodeId: str })),
  }),
});
export type Conversion = Decoded<typeof conversion>;

const journalFile = struct({
  format: int,
  docker: dockerInstallation,
  /** The text of Skein's configuration file before and after Docker's settings were added. */
  settings: optional(struct({ before: optional(str), after: str })),
  /** The text of Skein's configuration file when the takeover finished. */
  skeinSettings: optional(str),
  /** The drop-in that gives Skein's unit the ordering and limits of Docker's; "" if none is needed. */
  dropIn: str,
  /** Docker's run directory, which holds its network namespaces. */
  dockerRunDir: str,
  run: conversion,
  back: optional(conversion),
});
export type TakeoverJournal = Decoded<typeof journalFile>;

export const takeoverDir = (dataRoot: string): string => join(dataRoot, "takeover");
export const journalPath = (dataRoot: string): string => join(takeoverDir(dataRoot), "journal.json");

/** Returns undefined if this host runs Docker and no conversion is under way. */
export function readJournal(dataRoot: string): TakeoverJournal | undefined {
  const path = journalPath(dataRoot);
  const text = readFileIfAny(path);
  if (text === undefined) return undefined;
  try {
    const journal = journalFile(JSON.parse(text), "");
    if (journal.format !== FORMAT) throw new Error(`it has format ${journal.format}, and this version reads ${FORMAT}`);
    return journal;
  } catch (error) {
    throw new SkeinError("internal", `failed to read ${path}: ${messageOf(error)}; nothing was changed`);
  }
}

export const newJournal = (parts: Omit<TakeoverJournal, "format" | "skeinSettings" | "back">): TakeoverJournal => ({
  format: FORMAT,
  ...parts,
  skeinSettings: undefined,
  back: undefined,
});

export function writeJournal(dataRoot: string, journal: TakeoverJournal): void {
  writeFileAtomic(journalPath(dataRoot), JSON.stringify(journal));
}

/** Returns the paths for archiving the journal beside the conversion's other files, once the host runs Docker again. */
export const archivedJournal = (dataRoot: string, stamp: string): [from: string, to: string] => [
  journalPath(dataRoot),
  join(takeoverDir(dataRoot), stamp, "journal.json"),
];

/** Creates the journal's directory, and excludes other takeover commands until it is disposed. */
export function lockTakeover(dataRoot: string): Disposable {
  mkdirSync(dataRoot, { recursive: true, mode: 0o710 });
  makeDirectory(takeoverDir(dataRoot), 0o700);
  syncDirectory(dataRoot);
  const lock = lockFile(join(takeoverDir(dataRoot), "lock"));
  if (!lock) throw conflict("another skein takeover command is running on this host");
  return lock;
}

const imageIds = dict(str);
const imagesPath = (dataRoot: string): string => join(takeoverDir(dataRoot), "images.json");

/**
 * Skein's id of each image that was copied, by Docker's id. They differ if Docker uses containerd's image store. An
 * image that was made of a container's files, or is another platform of its image, is listed under that container's id.
 */
export const readImageIds = (dataRoot: string): Record<string, string> =>
  imageIds(JSON.parse(readFileIfAny(imagesPath(dataRoot)) ?? "{}"), "");

export function writeImageIds(dataRoot: string, ids: Readonly<Record<string, string>>): void {
  writeFileAtomic(imagesPath(dataRoot), JSON.stringify(ids));
}
