/**
 * Moves volumes between the engines, which use the same layout. The source engine loses a volume before the target gets
 * it, so at most one of them can mount it.
 *
 * | Step | On one file system | Across file systems |
 * |---|---|---|
 * | 1 | `volumes/NAME` → `KEPT/NAME` | the same |
 * | 2 | `KEPT/NAME/_data` → the target's `volumes/NAME/_data` | copy `KEPT/NAME/_data` to `INCOMING/NAME` |
 * | 3 | | `KEPT/NAME/_data` → `KEPT/NAME/_data.copied` |
 * | 4 | | `INCOMING/NAME` → the target's `volumes/NAME/_data` |
 *
 * Users also keep files beside `_data`, and beside the volumes. Those take the same steps, each by itself.
 */
import { mkdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { conflict } from "../../base/errors.ts";
import { isDirectory, namesIn, writeFileAtomic } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { readVolume } from "../../engine/store/volume-record.ts";
import type { EngineControl } from "../engines/control.ts";
import { type InspectedVolume, KEPT_NAME } from "../inventory.ts";
import { beginCopy, ensureDirectory, finishCopy, isEmpty, isLink, isThere, keptDir, mountOf, move } from "./files.ts";
import { isLeftByMove } from "./moved-volumes.ts";

export type EngineRoot = Pick<EngineControl, "name" | "root">;

export const volumesOf = ({ root }: EngineRoot): string => join(root, "volumes");

/**
 * Returns the directory in which a conversion sets an engine's volumes aside (`KEPT` above). They get there by a
 * rename, so it lies inside the volumes directory if that is a separate mount.
 */
export function keptVolumes(engine: EngineRoot, stamp: string): string {
  const isSeparate = mountOf(volumesOf(engine)) !== mountOf(engine.root);
  return join(isSeparate ? join(volumesOf(engine), KEPT_NAME, stamp) : keptDir(engine, stamp), "volumes");
}

/** A volume with a `type` is a mount, whose directory is empty while no container uses it. */
export const volumeHasFiles = (volume: InspectedVolume): boolean => !volume.Options.type;

/** Whether an entry of the volumes directory is an internal file of an engine, the file system or the takeover. */
const isEngines = (name: string): boolean =>
  ["metadata.db", "backingFsBlockDev", "lost+found", KEPT_NAME].includes(name) || name.startsWith(".removed-");
/** The directory that receives the originals of files once they have been copied to another file system. */
export const COPIED = ".skein-copied";
/** Whether an entry beside a volume's `_data` is an internal file of an engine or the takeover. */
const isMetadata = (name: string): boolean =>
  /^(opts\.json|volume\.json(\.\w+\.tmp)?|_data\.copied)$/.test(name) || name === COPIED;

/** Whether an entry is a volume with a `_data`. Docker lists every directory, even one that a user has created. */
export function isVolume(engine: EngineRoot, name: string): boolean {
  const dir = join(volumesOf(engine), name);
  return !isEngines(name) && isDirectory(dir) && isThere(join(dir, "_data"));
}

/** Whether a directory has nothing but Skein's record of a plugin's volume. */
export function isPluginRecord(engine: EngineRoot, name: string): boolean {
  const dir = join(volumesOf(engine), name);
  const hasOnlyRecord = isDirectory(dir) && isThere(join(dir, "volume.json")) && namesIn(dir).every(isMetadata);
  return engine.name === "Skein" && hasOnlyRecord && readVolume(dir, name)?.plugin !== undefined;
}

/** The user's files and directories beside the volumes. */
export const straysOf = (engine: EngineRoot): string[] =>
  namesIn(volumesOf(engine)).filter(
    (name) =>
      !isEngines(name) && !isVolume(engine, name) && !isPluginRecord(engine, name) && !isLeftByMove(engine, name),
  );

/** The user's files and directories beside the `_data` in `dir`. */
export const extrasIn = (dir: string): string[] => namesIn(dir).filter((name) => name !== "_data" && !isMetadata(name));

/** The paths in a directory of kept volumes that hold nothing but metadata and the originals of copies. */
export const outdatedIn = (kept: string): string[] =>
  namesIn(kept).flatMap((name) => {
    const dir = join(kept, name);
    if (name === COPIED || isEmpty(dir)) return dir;
    const isOutdated = (entry: string) => isMetadata(entry) || (entry === "_data" && isEmpty(join(dir, entry)));
    const outdated = isLink(dir) ? [] : namesIn(dir).filter(isOutdated);
    return outdated.length > 0 && outdated.length === namesIn(dir).length
      ? dir
      : outdated.map((entry) => join(dir, entry));
  });

/** The paths that one file or directory passes through during a move; see the table at the top of this file. */
interface Route {
  readonly source: string;
  readonly incoming: string;
  readonly copied: string;
  readonly target: string;
}

export class VolumeMove {
  readonly isCopy: boolean;
  readonly #from: string;
  readonly #to: string;
  readonly #kept: string;
  readonly #incoming: string;
  /** When the precopy to each incoming path began. It is not stored, so a resumed command copies everything again. */
  readonly #copied = new Map<string, number>();

  constructor(source: EngineRoot, target: EngineRoot, stamp: string) {
    this.#from = volumesOf(source);
    this.#to = volumesOf(target);
    this.#kept = keptVolumes(source, stamp);
    this.#incoming = `${keptVolumes(target, stamp)}.incoming`;
    this.isCopy = mountOf(this.#from) !== mountOf(this.#to);
  }

  #data(name: string): Route {
    const source = join(this.#kept, name, "_data");
    const target = join(this.#to, name, "_data");
    return { source, incoming: join(this.#incoming, name), copied: `${source}.copied`, target };
  }

  #extra(name: string, entry: string): Route {
    const source = join(this.#kept, name, entry);
    const copied = join(this.#kept, name, COPIED, entry);
    const incoming = join(this.#incoming, ".extras", name, entry);
    return { source, incoming, copied, target: join(this.#to, name, entry) };
  }

  #stray(name: string): Route {
    const source = join(this.#from, name);
    const copied = join(this.#kept, COPIED, name);
    return { source, incoming: join(this.#incoming, ".strays", name), copied, target: join(this.#to, name) };
  }

  /** Copies a volume while its containers run, to shorten their outage. */
  precopy(name: string): void {
    const { incoming } = this.#data(name);
    this.#copied.set(incoming, beginCopy(join(this.#from, name, "_data"), incoming));
  }

  precopyStray(name: string): void {
    const { source, incoming } = this.#stray(name);
    this.#copied.set(incoming, beginCopy(source, incoming));
  }

  #send({ source, incoming, copied, target }: Route): void {
    if (this.isCopy && isThere(source)) {
      finishCopy(source, incoming, this.#copied.get(incoming) ?? 0);
      move(source, copied);
    }
    const last = this.isCopy ? incoming : source;
    if (!isThere(last)) return;
    // A symbolic link cannot replace a directory, and nothing may replace a user's file.
    if (isEmpty(target)) rmdirSync(target);
    if (isThere(target)) throw conflict(`${target} exists already; move it away`);
    move(last, target);
  }

  #recall({ source, incoming, copied, target }: Route): void {
    if (isThere(copied)) {
      if (!isThere(incoming)) move(target, incoming);
      move(copied, source);
    } else if (!isThere(source)) move(target, source);
  }

  /** Moves one volume to the target engine. No container may be running. */
  move(volume: InspectedVolume): void {
    const { Name: name } = volume;
    const kept = join(this.#kept, name);
    const data = this.#data(name);
    if (!isThere(kept)) move(join(this.#from, name), kept);
    ensureDirectory(join(this.#to, name), 0o755);
    if (volumeHasFiles(volume)) this.#send(data);
    for (const entry of [...extrasIn(kept), ...namesIn(join(kept, COPIED))]) this.#send(this.#extra(name, entry));
    if (!isThere(data.target)) mkdirSync(data.target, { mode: 0o755 });
  }

  moveStray(name: string): void {
    ensureDirectory(this.#to, 0o710);
    this.#send(this.#stray(name));
  }

  /** Undoes `move` from any point. Returns the target's directory if it is left without files and must be removed. */
  undo(volume: InspectedVolume): string | undefined {
    const { Name: name } = volume;
    const kept = join(this.#kept, name);
    const dir = join(this.#to, name);
    if (!isThere(kept)) return undefined;
    if (volumeHasFiles(volume)) this.#recall(this.#data(name));
    for (const entry of [...namesIn(join(kept, COPIED)), ...extrasIn(dir)]) this.#recall(this.#extra(name, entry));
    if (isEmpty(join(kept, COPIED))) rmdirSync(join(kept, COPIED));
    return dir;
  }

  undoStray(name: string): void {
    this.#recall(this.#stray(name));
  }

  /** The last part of an undo: the source engine has the volume again. */
  restore(name: string): void {
    move(join(this.#kept, name), join(this.#from, name));
  }

  /** Deletes unfinished and unused copies. */
  removeIncoming(): void {
    removeTree(this.#incoming);
  }
}

/** Writes Skein's record of a volume. As in Docker, only a label makes it anonymous. `held` prevents pruning. */
export function writeSkeinVolume(skein: EngineRoot, volume: InspectedVolume, held: boolean): void {
  const { Name, CreatedAt, Labels, Options } = volume;
  const anonymous = "com.docker.volume.anonymous" in Labels;
  const created = new Date(Date.parse(CreatedAt) || Date.now()).toISOString();
  const record = { name: Name, created, labels: Labels, options: Options, anonymous, ...(held && { held }) };
  writeFileAtomic(join(volumesOf(skein), Name, "volume.json"), JSON.stringify(record));
}
