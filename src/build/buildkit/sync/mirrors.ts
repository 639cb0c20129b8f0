/**
 * The mirrors of clients' directories. One is changed by one build at a time and stays as it is while a build uses it; builds of
 * one session that want the same files share them.
 */
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, renameSync, statSync } from "node:fs";
import { join } from "node:path";
import { hexId } from "../../../base/id.ts";
import { removeTreeLater } from "../../../base/remove-tree.ts";
import type { FileTree } from "../../types.ts";

/** As BuildKit's own: what nobody used for two days goes. */
const KEPT_MS = 48 * 3_600_000;

interface Shared {
  readonly tree: Promise<FileTree>;
  users: number;
}

export class Mirrors {
  readonly #root: string;
  readonly #now: () => number;
  readonly #busy = new Set<string>();
  readonly #shared = new Map<string, Shared>();

  constructor(root: string, now: () => number) {
    this.#root = root;
    this.#now = now;
    mkdirSync(root, { recursive: true, mode: 0o700 });
  }

  /** `same`: what the files depend on; those who say the same meanwhile get the same tree. */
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

  /** A directory that nobody else uses, with what was there under this name before. */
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
          // The second of a kind was for two builds at once.
          if (place > 0) await this.#remove(id);
          else this.#busy.delete(id);
          await this.#collect();
        },
      };
    }
  }

  async #collect(): Promise<void> {
    for (const id of readdirSync(this.#root)) {
      const used = statSync(join(this.#root, id), { throwIfNoEntry: false })?.mtimeMs;
      if (!this.#busy.has(id) && used !== undefined && used < this.#now() - KEPT_MS) await this.#remove(id);
    }
  }

  /** Under another name first: half a mirror must never be taken for one. */
  async #remove(id: string): Promise<void> {
    const gone = `gone-${hexId()}`;
    this.#busy.delete(id);
    renameSync(join(this.#root, id), join(this.#root, gone));
    this.#busy.add(gone);
    await removeTreeLater(join(this.#root, gone)).finally(() => this.#busy.delete(gone));
  }
}
