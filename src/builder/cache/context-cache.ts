/**
 * Caches mirrors of clients' directories. Only one build updates a mirror at a time, and it does not change while in
 * use. Builds of one session that need the same files share a mirror.
 */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, renameSync, statSync } from "node:fs";
import { join } from "node:path";
import { hexId } from "../../base/id.ts";
import { removeTree, removeTreeLater } from "../../base/storage/remove-tree.ts";
import type { ContextCopies, FileTree } from "../types.ts";
import type { StoredCacheMount } from "./cache-mounts.ts";

/** As in BuildKit, mirrors that are unused for two days are removed. */
const RETENTION_MS = 48 * 3_600_000;

const GONE = "gone-";

interface Shared {
  readonly tree: Promise<FileTree>;
  users: number;
}

export class ContextCache implements ContextCopies {
  readonly #root: string;
  readonly #now: () => number;
  readonly #busy = new Set<string>();
  readonly #shared = new Map<string, Shared>();

  constructor(root: string, now: () => number) {
    this.#root = root;
    this.#now = now;
    mkdirSync(root, { recursive: true, mode: 0o700 });
    for (const id of readdirSync(root)) if (id.startsWith(GONE)) removeTree(join(root, id));
  }

  async share(same: string, make: () => Promise<FileTree>): Promise<FileTree> {
    const shared = this.#shared.get(same) ?? { tree: make(), users: 0 };
    this.#shared.set(same, shared);
    shared.users++;
    const leave = async () => {
      if (--shared.users > 0) return;
      if (this.#shared.get(same) === shared) this.#shared.delete(same);
      await (await shared.tree)[Symbol.asyncDispose]();
    };
    try {
      const tree = await shared.tree;
      return { dir: tree.dir, digestOf: (path) => tree.digestOf?.(path), [Symbol.asyncDispose]: leave };
    } catch (error) {
      if (--shared.users === 0) this.#shared.delete(same);
      throw error;
    }
  }

  take(name: string): AsyncDisposable & { readonly dir: string } {
    const key = createHash("sha256").update(name).digest("hex").slice(0, 32);
    for (let place = 0; ; place++) {
      const id = place === 0 ? key : `${key}-${place}`;
      if (this.#busy.has(id)) continue;
      this.#busy.add(id);
      const dir = join(this.#root, id);
      mkdirSync(dir, { recursive: true, mode: 0o700 });
      return {
        dir,
        [Symbol.asyncDispose]: async () => {
          this.#busy.delete(id);
          // Additional mirrors only exist for concurrent builds.
          if (place > 0) await this.remove(id);
          await this.#collect();
        },
      };
    }
  }

  list(): StoredCacheMount[] {
    return readdirSync(this.#root).flatMap((id) => {
      if (id.startsWith(GONE)) return [];
      const path = join(this.#root, id);
      const { birthtimeMs: createdAt, mtimeMs: lastUsedAt } = statSync(path);
      return [{ id, path, createdAt, lastUsedAt, inUse: this.#busy.has(id) }];
    });
  }

  /**
   * Returns false if the mirror is in use or missing. It is renamed first, so that a partly deleted mirror is never
   * reused.
   */
  async remove(id: string): Promise<boolean> {
    const dir = join(this.#root, id);
    if (this.#busy.has(id) || !existsSync(dir)) return false;
    const gone = join(this.#root, `${GONE}${hexId()}`);
    renameSync(dir, gone);
    await removeTreeLater(gone);
    return true;
  }

  async #collect(): Promise<void> {
    const old = this.list().filter(({ lastUsedAt }) => lastUsedAt < this.#now() - RETENTION_MS);
    for (const { id } of old) await this.remove(id);
  }
}
