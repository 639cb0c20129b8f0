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
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { writeFileAtomic } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import type { EngineControl } from "../engines/control.ts";
import { type InspectedVolume, isGenerated, KEPT_NAME } from "../inventory.ts";
import { beginCopy, ensureDirectory, finishCopy, isThere, keptDir, mountOf, move } from "./files.ts";

export type EngineRoot = Pick<EngineControl, "name" | "root">;

export const volumesOf = ({ root }: EngineRoot): string => join(root, "volumes");

/** Where an engine's volumes are kept. It must be on their own mount, which some hosts have. */
export function keptVolumes(engine: EngineRoot, stamp: string): string {
  const isSeparate = mountOf(volumesOf(engine)) !== mountOf(engine.root);
  return join(isSeparate ? join(volumesOf(engine), KEPT_NAME, stamp) : keptDir(engine, stamp), "volumes");
}

/** A volume with a `type` is a mount, whose directory is empty while no container uses it. */
export const hasFiles = (volume: InspectedVolume): boolean => !volume.Options.type;

export class VolumeMove {
  readonly isCopy: boolean;
  readonly #from: string;
  readonly #to: string;
  readonly #kept: string;
  readonly #incoming: string;
  /** When the first copy of each volume began. A command that continues has none, and copies everything. */
  readonly #copied = new Map<string, number>();

  constructor(source: EngineRoot, target: EngineRoot, stamp: string) {
    this.#from = volumesOf(source);
    this.#to = volumesOf(target);
    this.#kept = keptVolumes(source, stamp);
    this.#incoming = `${keptVolumes(target, stamp)}.incoming`;
    this.isCopy = mountOf(this.#from) !== mountOf(this.#to);
  }

  /** Copies a volume while its containers run, to shorten their outage. */
  precopy(name: string): void {
    this.#copied.set(name, beginCopy(join(this.#from, name, "_data"), join(this.#incoming, name)));
  }

  /** No container may be running. */
  move(volume: InspectedVolume): void {
    const { Name: name } = volume;
    const [data, incoming] = [join(this.#kept, name, "_data"), join(this.#incoming, name)];
    const target = join(this.#to, name, "_data");
    if (!isThere(join(this.#kept, name))) move(join(this.#from, name), join(this.#kept, name));
    ensureDirectory(join(this.#to, name), 0o755);
    if (hasFiles(volume)) {
      if (this.isCopy && isThere(data)) finishCopy(data, incoming, this.#copied.get(name) ?? 0);
      move(data, this.isCopy ? `${data}.copied` : target);
      move(incoming, target);
    }
    if (!isThere(target)) mkdirSync(target, { mode: 0o755 });
  }

  /** Undoes `move` from any point. Returns the target's directory if it is left without files and must be removed. */
  undo(volume: InspectedVolume): string | undefined {
    const { Name: name } = volume;
    const data = join(this.#kept, name, "_data");
    const target = join(this.#to, name, "_data");
    if (!isThere(join(this.#kept, name))) return undefined;
    if (isThere(`${data}.copied`)) {
      move(target, join(this.#incoming, name));
      move(`${data}.copied`, data);
    } else if (hasFiles(volume) && !isThere(data)) move(target, data);
    return join(this.#to, name);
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

export function writeSkeinVolume(skein: EngineRoot, { Name, CreatedAt, Labels, Options }: InspectedVolume): void {
  const anonymous = "com.docker.volume.anonymous" in Labels || isGenerated(Name);
  const created = new Date(Date.parse(CreatedAt) || Date.now()).toISOString();
  const record = { name: Name, created, labels: Labels, options: Options, anonymous };
  writeFileAtomic(join(volumesOf(skein), Name, "volume.json"), JSON.stringify(record));
}
