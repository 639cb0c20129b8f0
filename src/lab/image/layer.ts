/** Builds an image layer as a reproducible tar archive. */
import { createHash } from "node:crypto";
import { readFileSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import { buffer } from "node:stream/consumers";
import { type Pack, pack } from "tar-stream";

/** A fixed timestamp, so that the same packages produce the same image ID. */
const mtime = new Date(0);

export class LayerWriter {
  readonly #tar: Pack = pack();
  readonly #seen = new Set<string>();

  dir(path: string, mode = 0o755, owner = 0): this {
    if (path === "." || path === "" || this.#seen.has(path)) return this;
    this.dir(dirname(path));
    this.#seen.add(path);
    this.#tar.entry({ name: `${path}/`, type: "directory", mode, uid: owner, gid: owner, mtime });
    return this;
  }

  file(path: string, content: string | Buffer, mode = 0o644): this {
    if (this.#seen.has(path)) return this;
    this.dir(dirname(path));
    this.#seen.add(path);
    this.#tar.entry({ name: path, mode, mtime }, content);
    return this;
  }

  link(path: string, target: string): this {
    if (this.#seen.has(path)) return this;
    this.dir(dirname(path));
    this.#seen.add(path);
    this.#tar.entry({ name: path, type: "symlink", linkname: target, mtime });
    return this;
  }

  /** Copies a file from a root file system into the layer, following symlinks. */
  copy(root: string, path: string, mode = 0o755, to = path): this {
    return this.file(to, readFileSync(realpathSync(join(root, path))), mode);
  }

  /** Finalizes the layer and returns the archive and its digest. */
  async finish(): Promise<{ tar: Buffer; digest: string }> {
    this.#tar.finalize();
    const tar = await buffer(this.#tar);
    return { tar, digest: createHash("sha256").update(tar).digest("hex") };
  }
}
