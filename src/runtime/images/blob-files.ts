/**
 * Direct file access to the managed containerd's blobs. Data sent through its API is copied a dozen times and hashed
 * twice in sequence, which costs 10 ms per megabyte, of which the write takes 1 ms. So Skein writes the file, links it
 * into the content store and then commits it through the API. containerd treats it like a blob of another namespace and
 * adopts it without reading it.
 */
import { createReadStream, mkdirSync } from "node:fs";
import { type FileHandle, link, mkdir, open, rm } from "node:fs/promises";
import { errnoOf } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";

export interface BlobFiles {
  /** containerd's blob directory, with one file per digest. */
  readonly blobs: string;
  /** The staging directory, on the same file system. */
  readonly incoming: string;
}

const blobPath = ({ blobs }: BlobFiles, digest: string): string => `${blobs}/${digest.replace(/^sha256:/, "")}`;

/**
 * Opens a blob's file. Returns undefined on any error; the caller then uses containerd's API, which reports the cause.
 */
export async function openBlob(files: BlobFiles, digest: string): Promise<FileHandle | undefined> {
  return await open(blobPath(files, digest)).catch(() => undefined);
}

/** Removes partial blobs that a killed daemon left. */
export function clearIncoming({ incoming }: BlobFiles): void {
  removeTree(incoming);
  mkdirSync(incoming, { recursive: true, mode: 0o700 });
}

/** A blob being written. Disposing removes the staging file; a link in the content store remains. */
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

  /** Resolves when the previous chunk is written, so that receiving and writing overlap. */
  async write(parts: readonly Uint8Array[]): Promise<void> {
    await this.#last;
    this.#last = this.#append(parts);
    // The next call of `write` or `flush` reports a failure of this write.
    this.#last.catch(() => {});
  }

  async #append(parts: readonly Uint8Array[]): Promise<void> {
    const total = parts.reduce((sum, { length }) => sum + length, 0);
    const { bytesWritten } = await this.#file.writev([...parts]);
    if (bytesWritten < total) await this.#file.appendFile(Buffer.concat(parts).subarray(bytesWritten));
  }

  /** Resolves when the data is durable (fsync). */
  async flush(): Promise<void> {
    await this.#last;
    await this.#file.sync();
  }

  /**
   * Links the file into the content store, where containerd may collect it until it is committed. Returns false if that
   * fails, as across file systems.
   */
  async place(digest: string): Promise<boolean> {
    try {
      // containerd creates this directory only with its first blob.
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
