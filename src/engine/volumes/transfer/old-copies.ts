/**
 * Manages this node's old copies: the files that a volume had before it was moved or restored. They are never deleted
 * automatically.
 */
import { existsSync, renameSync, rmdirSync } from "node:fs";
import { dirname, join } from "node:path";
import * as z from "zod";
import { KeyedMutex } from "../../../base/async.ts";
import { conflict, messageOf, notFound } from "../../../base/errors.ts";
import { hexId } from "../../../base/id.ts";
import { DurableFiles } from "../../../base/storage/durable-files.ts";
import { isEmptyDirectory, namesIn, readText } from "../../../base/storage/file.ts";
import { removeTreeLater } from "../../../base/storage/remove-tree.ts";
import { mountPointsIn } from "../../../kernel/mounts/mount.ts";
import type { OldCopy } from "../../../swarm/volumes/transfers.ts";
import type { Volume } from "../../store/volume-record.ts";
import { REMOVED_PREFIX } from "../../store/volumes.ts";
import { makePrivateDirectory, oldCopiesDir, oldCopyDir, oldCopyPath, renameDurably } from "./directories.ts";
import type { TransferHost } from "./types.ts";

const description = z.looseObject({
  movedAt: z.string(),
  movedTo: z.string(),
  bytes: z.number().optional(),
  labels: z.record(z.string(), z.string()).optional(),
  identity: z.object({ dataId: z.string(), generation: z.number() }).optional(),
});

/** Reads an old copy's `copy.json`. A damaged file yields empty values, so that the copy is still listed. */
function describe(dir: string): z.infer<typeof description> {
  try {
    return description.parse(JSON.parse(readText(join(dir, "copy.json"))));
  } catch {
    return { movedAt: "", movedTo: "" };
  }
}

/** Finds the directories of the old copies. */
const copiesIn = (volumesDir: string) =>
  namesIn(oldCopiesDir(volumesDir))
    .flatMap((id) =>
      namesIn(join(oldCopiesDir(volumesDir), id)).map((volume) => {
        const dir = join(oldCopiesDir(volumesDir), id, volume);
        return { id, volume, dir, path: join(dir, "_data") };
      }),
    )
    .filter(({ path }) => existsSync(path));

export const oldCopyPaths = (volumesDir: string): string[] => copiesIn(volumesDir).map(({ path }) => path);

/** Counts the old copies and sums their recorded sizes. `bytes` is absent if any copy has not been measured yet. */
export function oldCopyTotals(volumesDir: string): { count: number; bytes?: number } {
  const sizes = copiesIn(volumesDir).map(({ dir }) => describe(dir).bytes ?? Number.NaN);
  const bytes = sizes.reduce((sum, size) => sum + size, 0);
  return { count: sizes.length, ...(!Number.isNaN(bytes) && { bytes }) };
}

export class OldCopies {
  readonly #host: TransferHost;
  readonly #files = new DurableFiles();
  /** Locks each old copy by the path of its directory. */
  readonly #locks = new KeyedMutex();

  constructor(host: TransferHost) {
    this.#host = host;
  }

  /** Moves a sealed volume's files into a new old copy. Does nothing if they were already moved. */
  async keep(id: string, volume: Volume, commit: { movedTo: string; movedAt: string }): Promise<void> {
    if (!existsSync(volume.path)) return;
    const dir = oldCopyDir(this.#host.dir, id, volume.name);
    makePrivateDirectory(dir);
    const { movedTo, movedAt } = commit;
    const { labels, identity } = volume;
    await this.#files.write(join(dir, "copy.json"), JSON.stringify({ movedTo, movedAt, labels, identity }));
    await renameDurably(volume.path, join(dir, "_data"));
  }

  /** Lists the old copies, oldest first. A copy's size is measured the first time, and then recorded. */
  async list(): Promise<OldCopy[]> {
    const copies: OldCopy[] = [];
    for (const { id, volume, dir, path } of copiesIn(this.#host.dir)) {
      await this.#locks.run(dir, async () => {
        if (!existsSync(path)) return;
        const { movedAt, movedTo, identity, bytes = await this.#measure(dir) } = describe(dir);
        copies.push({ id, volume, bytes, movedAt, movedTo, path, ...identity });
      });
    }
    return copies.sort((a, b) => a.movedAt.localeCompare(b.movedAt));
  }

  async #measure(dir: string): Promise<number> {
    const { jobs, log } = this.#host;
    const { bytes } = await jobs.measure(join(dir, "_data"));
    // Tolerate a failed write, because users need the list most when the disk is full.
    await this.#files
      .write(join(dir, "copy.json"), JSON.stringify({ ...describe(dir), bytes }))
      .catch((error) => log.debug("failed to record the size of an old copy", { dir, error: messageOf(error) }));
    return bytes;
  }

  labelsOf(id: string, volume: string): Record<string, string> {
    return describe(oldCopyDir(this.#host.dir, id, volume)).labels ?? {};
  }

  /** Throws unless the copy exists, and its directory can be renamed. */
  checkUnused(id: string, volume: string): void {
    const dir = oldCopyDir(this.#host.dir, id, volume);
    if (!existsSync(join(dir, "_data"))) throw notFound(`no old copy of volume ${volume} from transfer ${id}`);
    const [mounted] = mountPointsIn(dir);
    if (mounted !== undefined) throw conflict(`something is mounted at ${mounted}, unmount it first`);
    const [user] = this.#host.bindersOf(dir);
    if (user !== undefined) throw conflict(`the old copy of volume ${volume} is in use by container ${user}`);
  }

  /** Deletes an old copy. `check` runs under the copy's lock, and throws to prevent the deletion. */
  async remove(id: string, volume: string, check: () => void): Promise<void> {
    const dir = oldCopyDir(this.#host.dir, id, volume);
    // If the deletion is interrupted, the volume store removes directories with this prefix at its next start.
    const gone = join(this.#host.dir, REMOVED_PREFIX + hexId());
    await this.#locks.run(dir, async () => {
      check();
      if (!existsSync(dir)) return;
      renameSync(dir, gone);
      if (isEmptyDirectory(dirname(dir))) rmdirSync(dirname(dir));
    });
    await removeTreeLater(gone);
  }

  /** Deletes what remains of an old copy after its files were moved back into a volume. */
  async forget(id: string, volume: string): Promise<void> {
    if (!existsSync(oldCopyPath(this.#host.dir, id, volume))) await this.remove(id, volume, () => {});
  }
}
