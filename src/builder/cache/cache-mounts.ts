/** Manages the directories that `RUN --mount=type=cache` persists between builds. */

import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, statSync, utimesSync } from "node:fs";
import { join } from "node:path";
import { KeyedMutex } from "../../base/async.ts";
import { hexId } from "../../base/id.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { removeTree, removeTreeLater } from "../../base/storage/remove-tree.ts";
import type { RunMount } from "../plan/mounts.ts";

export interface StoredCacheMount {
  readonly id: string;
  readonly path: string;
  readonly createdAt: number;
  readonly lastUsedAt: number;
  readonly inUse: boolean;
}

export interface CacheMount extends StoredCacheMount {
  /** The cache ID in the Dockerfile. */
  readonly name: string;
}

interface Use {
  readonly sharing: RunMount["sharing"];
  readonly over: Promise<void>;
  /** Identifies the step, which must not deadlock on its own lock. */
  readonly undo: AsyncDisposableStack;
}

export class CacheMounts {
  readonly #root: string;
  readonly #uses = new Map<string, Use[]>();
  readonly #initializing = new KeyedMutex();

  constructor(root: string) {
    this.#root = root;
    mkdirSync(root, { recursive: true, mode: 0o700 });
    // Remove directories that were never used or only partly removed.
    for (const entry of readdirSync(root)) if (!existsSync(join(root, entry, "name"))) removeTree(join(root, entry));
  }

  /**
   * Acquires a cache directory until `undo` runs. "locked" is exclusive; with "private", a concurrent user gets another
   * directory. `initialize` fills a new directory before any step gets it, since a step could redirect those writes.
   */
  async take(
    name: string,
    { sharing }: Pick<RunMount, "sharing">,
    signal: AbortSignal,
    undo: AsyncDisposableStack,
    initialize: (path: string) => Promise<void>,
  ): Promise<string> {
    const first = createHash("sha256").update(name).digest("hex").slice(0, 32);
    let id = first;
    for (let others = this.#uses.get(id) ?? []; others.length > 0; others = this.#uses.get(id) ?? []) {
      if (others.some((other) => other.undo === undo)) break;
      if (sharing === "private") {
        const place = Number(id.split("-")[1] ?? "0") + 1;
        id = `${first}-${place}`;
        continue;
      }
      const exclusive = others.filter((other) => sharing === "locked" || other.sharing !== "shared");
      if (exclusive.length === 0) break;
      await Promise.race([Promise.all(exclusive.map(({ over }) => over)), aborted(signal)]);
    }
    const { promise: over, resolve } = Promise.withResolvers<void>();
    const use = { sharing, over, undo };
    this.#uses.set(id, [...(this.#uses.get(id) ?? []), use]);
    undo.defer(() => {
      const left = (this.#uses.get(id) ?? []).filter((otherUse) => otherUse !== use);
      if (left.length > 0) this.#uses.set(id, left);
      else this.#uses.delete(id);
      resolve();
    });
    const dir = join(this.#root, id);
    const path = join(dir, "files");
    await this.#initializing.run(id, async () => {
      const isNew = !existsSync(join(dir, "name"));
      // An earlier attempt may have failed halfway.
      if (isNew) await removeTreeLater(path);
      mkdirSync(path, { recursive: true, mode: 0o755 });
      if (!isNew) return;
      await initialize(path);
      writeFileAtomicNoSync(join(dir, "name"), name, 0o600);
    });
    const now = new Date();
    utimesSync(join(dir, "name"), now, now);
    return path;
  }

  list(): CacheMount[] {
    return readdirSync(this.#root).flatMap((id) => {
      const dir = join(this.#root, id);
      const name = readFileIfAny(join(dir, "name"));
      if (name === undefined) return [];
      const { birthtimeMs: createdAt, mtimeMs: lastUsedAt } = statSync(join(dir, "name"));
      return [{ id, name, path: join(dir, "files"), createdAt, lastUsedAt, inUse: this.#uses.has(id) }];
    });
  }

  /** Returns false if the directory is in use. */
  async remove(id: string): Promise<boolean> {
    if (this.#uses.has(id)) return false;
    // Rename first, so that a concurrent build gets a new directory.
    const gone = join(this.#root, hexId());
    rmSync(join(this.#root, id, "name"), { force: true });
    if (existsSync(join(this.#root, id))) renameSync(join(this.#root, id), gone);
    await removeTreeLater(gone);
    return true;
  }
}

const aborted = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => {
    if (signal.aborted) reject(signal.reason);
    signal.addEventListener("abort", () => reject(signal.reason), { once: true });
  });
