/**
 * Archives a layer's directory with the system's tar, which is five times as fast as containerd, because containerd
 * hashes the output twice.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { basename, dirname, join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { pack } from "tar-stream";
import { createBulkYielder } from "../../base/bulk.ts";
import { sandboxedCommand } from "../../kernel/process/sandboxed-command.ts";

/** Paths relative to the layer's root. */
export interface LayerListing {
  /** Each directory precedes its contents. */
  readonly written: readonly string[];
  readonly deleted: readonly string[];
}

/** Two blocks of zeroes end an archive. */
const END = 1024;
/** tar's blocking factor. The last record is padded with zeroes. */
const BLOCKS = 64;
/** Whiteouts per batch. */
const WHITEOUT_BATCH = 256;
/** tar's exit code when a file changed while it was read, which happens if the container is not paused. */
const CHANGED = 1;

/**
 * As in Docker's layers: numeric owners, timestamps in whole seconds, and no extended attributes except file
 * capabilities.
 */
const tarArgs = [
  ...["--create", "--file=-", "--format=posix", "--numeric-owner", "--xattrs", "--xattrs-include=security.capability"],
  "--pax-option=exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime,delete=mtime",
  ...["--no-recursion", "--null", "--no-unquote", "--files-from=-"],
];

/**
 * Streams a layer as a deterministic tar archive. If `isLive` is set, tar runs in the sandbox, because a running
 * container could replace a listed directory with a symlink to the host's files.
 */
export async function* layerTar(
  dir: string,
  { written, deleted }: LayerListing,
  isLive = false,
): AsyncGenerator<Uint8Array> {
  const parents = new Set<string>();
  for (const path of deleted) for (let at = dirname(path); at !== "."; at = dirname(at)) parents.add(at);
  const { first, rest = [] } = Object.groupBy(written, (path) => (parents.has(path) ? "first" : "rest"));
  // Archives without their end markers can be concatenated. Whiteouts come after their parent directories and before
  // everything else.
  if (first) yield (await buffer(archived(dir, first, 1, isLive))).subarray(0, -END);
  yield* whiteouts(deleted);
  yield* archived(dir, rest, BLOCKS, isLive);
}

/**
 * Streams a whiteout entry for each path. It works in batches, because `pack` shifts its whole queue for each entry.
 */
async function* whiteouts(paths: readonly string[]): AsyncGenerator<Uint8Array> {
  const maybeYield = createBulkYielder();
  for (let at = 0; at < paths.length; at += WHITEOUT_BATCH) {
    await maybeYield();
    const tar = pack();
    for (const path of paths.slice(at, at + WHITEOUT_BATCH)) {
      tar.entry({ name: join(dirname(path), `.wh.${basename(path)}`), mtime: new Date(0) }, "");
    }
    tar.finalize();
    yield (await buffer(tar)).subarray(0, -END);
  }
}

async function* archived(
  dir: string,
  paths: readonly string[],
  blocks: number,
  isLive: boolean,
): AsyncGenerator<Uint8Array> {
  const env = { PATH: process.env.PATH, LC_ALL: "C.UTF-8" };
  const command = ["tar", ...tarArgs, `--blocking-factor=${blocks}`] as const;
  const [program, ...args] = isLive ? sandboxedCommand(command, dir) : command;
  const child = spawn(program, args, { cwd: dir, env });
  await once(child, "spawn");
  const ended = Promise.all([once(child, "close"), text(child.stderr)]);
  // A failure of tar is reported below, from its exit status, so these handlers only prevent unhandled errors.
  ended.catch(() => {});
  child.stdin.on("error", () => {});
  child.stdin.end(paths.map((path) => `${path}\0`).join(""));
  try {
    let isEmpty = true;
    for await (const chunk of child.stdout) {
      isEmpty = false;
      yield chunk;
    }
    const [[code, signal], stderr] = await ended;
    // Node also exits with 1 if it cannot load the sandbox.
    if (code !== 0 && (code !== CHANGED || isEmpty))
      throw new Error(`failed to archive the layer: ${stderr.split("\n", 1)[0] || signal}`);
  } finally {
    child.kill();
  }
}
