/**
 * Computes the digest of a COPY's sources from names, modes, owners, extended attributes and contents. Timestamps are
 * ignored.
 */
import { createHash, type Hash, hash } from "node:crypto";
import { createBulkYielder, paced } from "../../base/bulk.ts";
import { copiedAttributes } from "../../runtime/libc.ts";
import { settledPath, type Raw, raw, rawChild, rawOf } from "../../runtime/paths/byte-paths.ts";
import type { Patterns } from "./patterns.ts";
import type { Selected } from "./select.ts";
import type { Node, Tree } from "../../runtime/paths/tree.ts";
import { createReadStream, readFileSync, readRawLink, type Stats } from "../../runtime/paths/calls.ts";

/** Files up to this size are read whole; larger ones are streamed. */
const SMALL = 1024 * 1024;

export interface DigestOptions {
  /** The digest of a file's content where it is known already, by its path in the tree. */
  readonly known: (path: Raw) => string | undefined;
  readonly exclude: Patterns;
  readonly signal: AbortSignal;
}

export async function digestOf(tree: Tree, selected: readonly Selected[], options: DigestOptions): Promise<string> {
  const total = createHash("sha256");
  const maybeYield = createBulkYielder(options.signal);
  const add = async (target: Raw, path: Raw, node: Node, inherited?: readonly boolean[]): Promise<void> => {
    await maybeYield();
    const { stat } = node;
    total.update(headOf(target, node), "latin1");
    if (stat.isFile()) total.update(options.known(path) ?? (await contentOf(node, options.signal)));
    else if (stat.isSymbolicLink()) total.update(readRawLink(settledPath(node.at)), "latin1");
    else if (!stat.isDirectory()) total.update(String(stat.rdev));
    if (!stat.isDirectory()) return;
    for (const name of tree.names(node)) {
      const below = inherited === undefined ? name : raw`${target}/${name}`;
      const excluded = options.exclude.match(below, inherited);
      const child = tree.child(node, name);
      if (!child || (excluded.matched && !(child.stat.isDirectory() && options.exclude.hasExceptions))) continue;
      await add(rawChild(target, name), rawChild(path, name), child, excluded.inherited);
    }
  };
  for (const { target, path, node, parents, inherited } of selected) {
    for (const parent of parents) total.update(headOf(parent.target, parent.node), "latin1");
    await add(target, path, node, inherited);
  }
  return total.digest("hex");
}

function headOf(target: Raw, { at, stat }: Node): string {
  const attributes = copiedAttributes(settledPath(at)).map(({ name, value }) => [
    rawOf(name),
    value.toString("base64"),
  ]);
  return `${JSON.stringify([target, kindOf(stat), stat.mode & 0o7777, stat.uid, stat.gid, ...attributes])}\n`;
}

const kindOf = (stat: Stats): number => stat.mode & 0o170000;

async function contentOf({ at, stat }: Node, signal: AbortSignal): Promise<string> {
  if (stat.size <= SMALL) return `sha256:${hash("sha256", readFileSync(settledPath(at)))}`;
  const whole: Hash = createHash("sha256");
  for await (const chunk of paced<Buffer>(createReadStream(settledPath(at), { signal, highWaterMark: SMALL })))
    whole.update(chunk);
  return `sha256:${whole.digest("hex")}`;
}
