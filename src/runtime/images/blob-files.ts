/**
 * The blobs of the own containerd as files. What passes by its API is copied a dozen times on the way and hashed twice, by one
 * process after the other: 10 ms for each megabyte, of which writing takes one. So a blob is written here, put where containerd
 * keeps them, and containerd told that it is there. To containerd it is one that another of its namespaces has: it takes that
 * over without reading it.
 */
import { createReadStream, mkdirSync } from "node:fs";
import { type FileHandle, link, mkdir, open, rm } from "node:fs/promises";
import { errnoOf } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";

export interface BlobFiles {
  /** Where containerd has its blobs: one file each, named by its digest. */
  readonly blobs: string;
  /** On the same file system: what is still being written. */
  readonly incoming: string;
}

const blobPath = ({ blobs }: BlobFiles, digest: string): string => `${blobs}/${digest.replace(/^sha256:/, "")}`;

/** Undefined where it cannot be had: containerd itself can tell why. */
export async function openBlob(files: BlobFiles, digest: string): Promise<FileHandle | undefined> {
  return await open(blobPath(files, digest)).catch(() => undefined);
}

/** What a killed daemon was writing goes. */
export function clearIncoming({ incoming }: BlobFiles): void {
  removeTree(incoming);
  mkdirSync(incoming, { recursive: true, mode: 0o700 });
}

/** A blob that is being written. It is gone with its disposal, but for what was put among the others. */
export class IncomingBlob implements AsyncDisposable {
  readonly #files: BlobFiles;
  readonly #path: string;
  readonly #file: FileHandle;
  #last: Promise<void> = Promise.resolve();

  private constructor(files: BlobFiles, path: string, file: FileHandle) {
    this.#files = files;
    this.#path = path;
    this.#file = file;
  }

  static async begin(files: BlobFiles): Promise<IncomingBlob> {
    const path = `${files.incoming}/${hexId()}`;
    return new IncomingBlob(files, path, await open(path, "wx", 0o444));
  }

  /** Resolves when all before it is written: meanwhile the next piece comes in. */
  async write(parts: readonly Uint8Array[]): Promise<void> {
    await this.#last;
    this.#last = this.#append(parts);
    // Told by the next call.
    this.#last.catch(() => {});
  }

  async #append(parts: readonly Uint8Array[]): Promise<void> {
    const wanted = parts.reduce((sum, { length }) => sum + length, 0);
    const { bytesWritten } = await this.#file.writev([...parts]);
    if (bytesWritten < wanted) await this.#file.appendFile(Buffer.concat(parts).subarray(bytesWritten));
  }

  /** Resolves when it would outlast a loss of power. */
  async flush(): Promise<void> {
    await this.#last;
    await this.#file.sync();
  }

  /** Puts it among containerd's, which may take away what nobody has told it of. False where that cannot be: on another disk. */
  async place(digest: string): Promise<boolean> {
    try {
      // containerd makes it with its first blob.
      await mkdir(this.#files.blobs, { recursive: true });
      await link(this.#path, blobPath(this.#files, digest));
      return true;
    } catch (error) {
      return errnoOf(error) === "EEXIST";
    }
  }

  read(): AsyncIterable<Uint8Array> {
    return createReadStream(this.#path);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#last.catch(() => {});
    await this.#file.close();
    await rm(this.#path, { force: true });
  }
}
