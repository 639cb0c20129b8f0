/**
 * The mirrors of clients' directories. One is changed by one build at a time and stays as it is while a build uses it; builds of
 * one session that want the same files share them.
 */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, renameSync, statSync } from "node:fs";
import { join } from "node:path";
import { hexId } from "../../base/id.ts";
import { removeTree, removeTreeLater } from "../../base/storage/remove-tree.ts";
import type { ContextCopies, FileTree } from "../types.ts";
import type { StoredCacheMount } from "./cache-mounts.ts";

/** As BuildKit's own: what nobody used for two days goes. */
const KEPT_MS = 48 * 3_600_000;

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
          // The second of a kind was for two builds at once.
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

  /** Gives false for one that is used, or gone. Under another name first: half a mirror must never be taken for one. */
  async remove(id: string): Promise<boolean> {
    const dir = join(this.#root, id);
    if (this.#busy.has(id) || !existsSync(dir)) return false;
    const gone = join(this.#root, `${GONE}${hexId()}`);
    renameSync(dir, gone);
    await removeTreeLater(gone);
    return true;
  }

  async #collect(): Promise<void> {
    const old = this.list().filter(({ lastUsedAt }) => lastUsedAt < this.#now() - KEPT_MS);
    for (const { id } of old) await this.remove(id);
  }
}
