/**
 * Detects and opens the archives that ADD unpacks: plain or compressed tar. Anything else is copied as an ordinary
 * file.
 */
import { spawn } from "node:child_process";
import { PassThrough, pipeline, type Readable } from "node:stream";
import { createGunzip, createZstdDecompress } from "node:zlib";
import { errnoOf, notImplemented, invalid } from "../../base/errors.ts";
import { settledPath } from "../../runtime/paths/byte-paths.ts";
import type { Node } from "../../runtime/paths/tree.ts";
import { createReadStream } from "../../runtime/paths/calls.ts";

const magics: readonly [hex: string, kind: "gzip" | "bzip2" | "xz" | "zstd"][] = [
  ["1f8b08", "gzip"],
  ["425a68", "bzip2"],
  ["fd377a585a00", "xz"],
  ["28b52ffd", "zstd"],
];
const BLOCK = 512;
/** Limits the memory of xz, because an archive can demand any dictionary size. The output of `xz -9` needs 65 MiB. */
const XZ_MEMORY_LIMIT = "600MiB";

/** Returns undefined if the file is not an archive. */
export async function openIfArchive({ at, stat }: Node, signal: AbortSignal): Promise<Readable | undefined> {
  if (!stat.isFile() || stat.size < 10) return undefined;
  const head = await headOf(createReadStream(settledPath(at), { end: BLOCK - 1, signal }));
  const kind = magics.find(([magic]) => head.toString("hex").startsWith(magic))?.[1];
  const open = (): Readable => {
    const file = createReadStream(settledPath(at), { signal });
    return kind === undefined ? file : unpacked(file, kind);
  };
  const first = kind === undefined ? head : await headOf(open());
  return isTar(first) ? open() : undefined;
}

async function headOf(stream: Readable): Promise<Buffer> {
  const parts: Buffer[] = [];
  let size = 0;
  try {
    for await (const part of stream) {
      parts.push(part);
      size += part.length;
      if (size >= BLOCK) break;
    }
  } catch (error) {
    // The magic number matched, but the file is not compressed.
    if (!/^(?:Z_|ZSTD|ERR_)/.test(errnoOf(error) ?? "")) throw error;
  }
  return Buffer.concat(parts).subarray(0, BLOCK);
}

/** Detects tar by the header checksum. */
function isTar(head: Buffer): boolean {
  if (head.length < BLOCK) return false;
  const wanted = Number.parseInt(
    head
      .toString("latin1", 148, 156)
      .replace(/[\0 ]+$/, "")
      .trim(),
    8,
  );
  const sum = head.reduce((total, byte, index) => total + (index >= 148 && index < 156 ? 32 : byte), 0);
  return sum === wanted;
}

function unpacked(file: Readable, kind: "gzip" | "bzip2" | "xz" | "zstd"): Readable {
  if (kind === "gzip" || kind === "zstd") {
    const unpack = kind === "gzip" ? createGunzip() : createZstdDecompress();
    return pipeline(file, unpack, () => {});
  }
  const limits = kind === "xz" ? [`--memlimit-decompress=${XZ_MEMORY_LIMIT}`] : [];
  const child = spawn(kind, ["-dc", ...limits], { env: { ...process.env, LC_ALL: "C" } });
  // Node discards the output of a child process that exits before a reader is attached.
  const out = new PassThrough();
  child.on("error", (error) => {
    file.destroy();
    out.destroy(errnoOf(error) === "ENOENT" ? notImplemented(`${kind} archives without ${kind} installed`) : error);
  });
  // A process that failed to spawn may have no pipes.
  if (child.pid === undefined) return out;
  let errors = "";
  child.stderr.on("data", (data) => {
    errors = `${errors}${data}`.slice(-1024);
  });
  child.stdout.on("error", (error) => out.destroy(error)).pipe(out, { end: false });
  child.on("close", () => {
    // Any other failure means that the file is not an archive, or is reported by the tar reader.
    if (/memory/i.test(errors)) out.destroy(invalid(`failed to decompress the archive: ${errors.trim()}`));
    else out.end();
  });
  pipeline(file, child.stdin, () => {});
  return out.on("close", () => {
    child.kill();
    child.stdout.destroy();
  });
}
