/**
 * Stores managed plugins on disk. `ID/config.json`, `ID/rootfs` and `ID/propagated-mount` have Docker's layout, so that
 * a takeover from Docker can move a plugin's directory as it is. `ID/blobs` holds the plugin's package, for `docker
 * plugin push`.
 */
import { existsSync, mkdirSync, renameSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { type Decoded, list, str, struct } from "../../base/go-json.ts";
import { hexId } from "../../base/id.ts";
import { DurableFiles, flushDirectory } from "../../base/storage/durable-files.ts";
import { namesIn, readFileIfAny } from "../../base/storage/file.ts";
import { removeTree, removeTreeLater } from "../../base/storage/remove-tree.ts";
import { mountPointsIn, unmount } from "../../kernel/mounts/mount.ts";
import { pluginDocument } from "./config.ts";

/** `Config`, `Blobsums` and `Manifest` are the digests of the configuration, layers and manifest of the package. */
export const pluginRecord = struct({
  plugin: pluginDocument,
  Rootfs: str,
  Config: str,
  Blobsums: list(str),
  Manifest: str,
  SwarmServiceID: str,
});
export type PluginRecord = Decoded<typeof pluginRecord>;

export const isPluginId = (name: string): boolean => /^[0-9a-f]{64}$/.test(name);
export const blobPath = (pluginDir: string, digest: string): string =>
  join(pluginDir, "blobs", digest.replace(/^sha256:/, "").replace(/\W/g, ""));

export function readPluginRecord(pluginDir: string): PluginRecord {
  const file = join(pluginDir, "config.json");
  try {
    return pluginRecord(JSON.parse(readFileIfAny(file) ?? ""), "");
  } catch (error) {
    throw new Error(`${file} cannot be read: ${messageOf(error)}`);
  }
}

/** Detaches every mount at or below `dir`, which must not contain symlinks. */
export function unmountBelow(dir: string): void {
  for (const at of mountPointsIn(dir).sort((a, b) => b.length - a.length)) unmount(at);
}

export class PluginStore {
  readonly dir: string;
  readonly #files = new DurableFiles();

  constructor(dir: string) {
    this.dir = dir;
  }

  get #tmp(): string {
    return join(this.dir, "tmp");
  }

  /** Reads the plugins, and completes or discards what a crash has interrupted. */
  load(): { records: PluginRecord[]; unread: string[] } {
    const records: PluginRecord[] = [];
    const unread: string[] = [];
    for (const id of namesIn(this.dir).filter(isPluginId)) {
      try {
        this.#finishUpgrade(id);
        const record = readPluginRecord(join(this.dir, id));
        records.push({ ...record, plugin: { ...record.plugin, Id: id } });
      } catch (error) {
        unread.push(`plugin ${id} is left as it is: ${messageOf(error)}`);
      }
    }
    for (const name of namesIn(this.#tmp)) void removeTreeLater(join(this.#tmp, name)).catch(() => {});
    return { records, unread };
  }

  /** Creates a staging directory. Disposal deletes it, unless `add` or `upgrade` has moved it into place. */
  stage(): AsyncDisposable & { readonly dir: string } {
    const dir = join(this.#tmp, hexId());
    mkdirSync(join(dir, "blobs"), { recursive: true, mode: 0o700 });
    return { dir, [Symbol.asyncDispose]: () => removeTreeLater(dir) };
  }

  save(record: PluginRecord, dir = join(this.dir, record.plugin.Id)): Promise<void> {
    const Rootfs = join(this.dir, record.plugin.Id, "rootfs");
    return this.#files.write(join(dir, "config.json"), JSON.stringify({ ...record, Rootfs }));
  }

  /** Installs a staged plugin. The caller must have flushed the staged files to disk. */
  async add(record: PluginRecord, staged: string): Promise<void> {
    await this.save(record, staged);
    renameSync(staged, join(this.dir, record.plugin.Id));
    await flushDirectory(this.dir);
  }

  /**
   * Replaces a plugin's files except `propagated-mount`. After the rename, `load` can complete an interrupted upgrade.
   */
  async upgrade(record: PluginRecord, staged: string): Promise<void> {
    const dir = join(this.dir, record.plugin.Id);
    await this.save(record, staged);
    unmountBelow(join(dir, "rootfs"));
    renameSync(staged, join(dir, "upgrade"));
    await flushDirectory(dir);
    this.#finishUpgrade(record.plugin.Id);
    await flushDirectory(dir);
  }

  #finishUpgrade(id: string): void {
    const next = join(this.dir, id, "upgrade");
    if (!existsSync(next)) return;
    for (const name of namesIn(next)) {
      removeTree(join(this.dir, id, name));
      renameSync(join(next, name), join(this.dir, id, name));
    }
    rmdirSync(next);
  }

  async remove(id: string): Promise<void> {
    const gone = join(this.#tmp, hexId());
    unmountBelow(join(this.dir, id));
    mkdirSync(this.#tmp, { recursive: true, mode: 0o700 });
    renameSync(join(this.dir, id), gone);
    await flushDirectory(this.dir);
    // What remains is deleted at the next daemon start.
    await removeTreeLater(gone).catch(() => {});
  }
}
