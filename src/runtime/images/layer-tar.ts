/**
 * A layer's directory as an archive, by the system's tar. containerd would do it, and hash what it writes twice, at a fifth of the
 * speed at which it is done here.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { basename, dirname, join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { pack } from "tar-stream";
import { createYielder } from "../../base/yield.ts";

/** Paths from the layer's root. */
export interface LayerListing {
  /** A directory before what is in it. */
  readonly written: readonly string[];
  readonly deleted: readonly string[];
}

/** Two blocks of zeroes end an archive. */
const END = 1024;
/** Blocks that tar writes at a time; it fills the last piece with zeroes. */
const BLOCKS = 64;
/** Marks of deleted files in one part. */
const MARKS = 256;
/** Of tar: a file changed while it was read, as those of a container do that was not paused. */
const CHANGED = 1;

/** As in Docker's layers: owners by number, whole seconds, of the extended attributes file capabilities. */
const words = [
  ...["--create", "--file=-", "--format=posix", "--numeric-owner", "--xattrs", "--xattrs-include=security.capability"],
  "--pax-option=exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime,delete=mtime",
  ...["--no-recursion", "--null", "--no-unquote", "--files-from=-"],
];

/** The same files give the same bytes. */
export async function* layerTar(dir: string, { written, deleted }: LayerListing): AsyncGenerator<Uint8Array> {
  const parents = new Set<string>();
  for (const path of deleted) for (let at = dirname(path); at !== "."; at = dirname(at)) parents.add(at);
  const { first, rest = [] } = Object.groupBy(written, (path) => (parents.has(path) ? "first" : "rest"));
  // Archives without their ends are one: the marks of what was deleted come after their directories, and before all else.
  if (first) yield (await buffer(archived(dir, first, 1))).subarray(0, -END);
  yield* whiteouts(deleted);
  yield* archived(dir, rest, BLOCKS);
}

/** In parts: what waits in a `pack` is moved up for each entry that leaves it. */
async function* whiteouts(paths: readonly string[]): AsyncGenerator<Uint8Array> {
  const breath = createYielder();
  for (let at = 0; at < paths.length; at += MARKS) {
    await breath();
    const tar = pack();
    for (const path of paths.slice(at, at + MARKS)) {
      tar.entry({ name: join(dirname(path), `.wh.${basename(path)}`), mtime: new Date(0) }, "");
    }
    tar.finalize();
    yield (await buffer(tar)).subarray(0, -END);
  }
}

async function* archived(dir: string, paths: readonly string[], blocks: number): AsyncGenerator<Uint8Array> {
  const env = { PATH: process.env.PATH, LC_ALL: "C.UTF-8" };
  const child = spawn("tar", [...words, `--blocking-factor=${blocks}`], { cwd: dir, env });
  await once(child, "spawn");
  const ended = Promise.all([once(child, "close"), text(child.stderr)]);
  // Both are told by its end.
  ended.catch(() => {});
  child.stdin.on("error", () => {});
  child.stdin.end(paths.map((path) => `${path}\0`).join(""));
  try {
    yield* child.stdout;
    const [[code, signal], said] = await ended;
    if (code !== 0 && code !== CHANGED)
      throw new Error(`cannot archive the layer: ${said.split("\n", 1)[0] || signal}`);
  } finally {
    child.kill();
  }
}
