/** Runs the system's tar on an open directory, which is passed as descriptor 3. */
import { type ChildProcess, spawn } from "node:child_process";
import { PassThrough, type Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { invalid } from "../../base/errors.ts";

const MAX_STDERR = 4096;
/** The end-of-archive marker plus the padding of the last record. */
const END_BYTES = 1024 + 10_240;

function done(child: ChildProcess): Promise<void> {
  let stderr = "";
  child.stderr?.on("data", (chunk: Buffer) => {
    if (stderr.length < MAX_STDERR) stderr += chunk.toString();
  });
  return new Promise((resolve, reject) => {
    child.once("error", reject);
    child.once("close", (code) => {
      // Exit code 1 means that a file changed while it was read, which is normal in a running container.
      if (code === 0 || code === 1) resolve();
      else reject(invalid(`tar: ${stderr.trim() || `exited with code ${code}`}`));
    });
  });
}

/** As in Docker: include file capabilities and user attributes, and times only in whole seconds. */
const attributes = [
  ...["--xattrs", "--xattrs-include=security.capability", "--xattrs-include=user.*"],
  "--pax-option=delete=atime,delete=ctime,delete=mtime",
];

/** The tar option that renames "." in the archive. */
export const namedAs = (name: string): string =>
  name === "/"
    ? "--transform=flags=rSh;s,^\\./*,/,"
    : `--transform=flags=rSh;s/^\\./${name.replace(/[\\&]/g, "\\$&")}/`;

/** Archives `name` of the directory `fd` into `out`. */
export async function pack(fd: number, name: string, out: Writable, options: readonly string[] = []): Promise<void> {
  const child = spawn(
    "tar",
    [
      "--create",
      "--file=-",
      "--numeric-owner",
      "--no-unquote",
      ...attributes,
      ...options,
      "-C",
      "/proc/self/fd/3",
      "--",
      name,
    ],
    {
      stdio: ["ignore", "pipe", "pipe", fd],
    },
  );
  const ended = done(child);
  ended.catch(() => {});
  if (child.stdout) {
    try {
      await pipeline(child.stdout, out, { end: false });
    } catch (error) {
      child.kill();
      throw error;
    }
  }
  await ended;
}

/**
 * Returns the archive stream that `work` writes. The end-of-archive marker is held back until `work` succeeds: clients
 * stop reading at the marker and would miss a later error.
 */
export function archiveStream(work: (out: PassThrough) => Promise<void>): PassThrough {
  const buffered: Buffer[] = [];
  let size = 0;
  const out = new PassThrough({
    transform(chunk: Buffer, _, done) {
      buffered.push(chunk);
      size += chunk.length;
      for (let first = buffered[0]; first && size - first.length >= END_BYTES; first = buffered[0]) {
        size -= first.length;
        this.push(buffered.shift());
      }
      done();
    },
    flush: (done) => done(null, Buffer.concat(buffered)),
  });
  work(out).then(
    () => out.end(),
    (error) => out.destroy(error instanceof Error ? error : new Error(String(error))),
  );
  return out;
}
