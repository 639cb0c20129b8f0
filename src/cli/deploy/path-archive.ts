/** Packs a file or directory of the client for a node, with its numeric owners, modes, times and links. */
import { type BigIntStats, createReadStream } from "node:fs";
import { access, constants, lstat, readdir, readlink, realpath } from "node:fs/promises";
import { join } from "node:path";
import { Readable } from "node:stream";
import { invalid } from "../../base/errors.ts";
import { blockPadding, encodeTarHeader } from "../../runtime/tar/write.ts";

interface TreeEntry {
  readonly path: string;
  /** The name in the archive. */
  readonly name: string;
  readonly stats: BigIntStats;
}

/** Lists a tree, and throws unless all of it can be copied. A socket is left out, because its server creates it. */
export async function scanTree(root: string): Promise<TreeEntry[]> {
  const entries: TreeEntry[] = [];
  const visit = async (path: string, name: string) => {
    const stats = await lstat(path, { bigint: true });
    if (stats.isSocket()) return;
    if (stats.isBlockDevice() || stats.isCharacterDevice()) throw invalid(`${path} is a device`);
    if (stats.isFile()) await access(path, constants.R_OK);
    entries.push({ path, name, stats });
    if (!stats.isDirectory()) return;
    for (const child of (await readdir(path)).sort()) await visit(join(path, child), `${name}/${child}`);
  };
  await visit(await realpath(root), "content");
  return entries;
}

const archiveEnd = () => [encodeTarHeader({ flag: "0", name: Buffer.from("complete") }), Buffer.alloc(1024)];

/** An empty directory that belongs to root, like one that Compose creates. */
export const emptyDirectoryArchive = (): Readable =>
  Readable.from([
    encodeTarHeader({ flag: "5", name: Buffer.from("content"), mode: 0o755, mtime: Math.floor(Date.now() / 1000) }),
    ...archiveEnd(),
  ]);

/** The stream fails before its last entry if the tree changes meanwhile, because a copy of a live database is corrupt. */
export const treeArchive = (root: string): Readable => Readable.from(packTree(root), { objectMode: false });

async function* packTree(root: string): AsyncGenerator<Buffer> {
  const changed = () => invalid(`${root} changed during the copy; stop what writes to it`);
  const entries = await scanTree(root);
  const firstNames = new Map<string, string>();
  for (const { path, name, stats } of entries) {
    const header = {
      name: Buffer.from(name),
      mode: Number(stats.mode) & 0o7777,
      uid: Number(stats.uid),
      gid: Number(stats.gid),
      mtime: Number(stats.mtimeMs / 1000n),
    };
    const inode = `${stats.dev}:${stats.ino}`;
    const linked = firstNames.get(inode);
    if (stats.isSymbolicLink())
      yield encodeTarHeader({ ...header, flag: "2", linkname: await readlink(path, "buffer") });
    else if (!stats.isFile()) yield encodeTarHeader({ ...header, flag: stats.isDirectory() ? "5" : "6" });
    else if (linked) yield encodeTarHeader({ ...header, flag: "1", linkname: Buffer.from(linked) });
    else {
      if (stats.nlink > 1n) firstNames.set(inode, name);
      const size = Number(stats.size);
      yield encodeTarHeader({ ...header, flag: "0", size });
      if (size === 0) continue;
      const content = createReadStream(path, { end: size - 1 });
      yield* content;
      if (content.bytesRead !== size) throw changed();
      yield blockPadding(size);
    }
  }
  const state = (tree: readonly TreeEntry[]) =>
    tree.map(({ name, stats }) => `${name} ${stats.size} ${stats.mtimeNs} ${stats.ctimeNs}`);
  const before = state(entries);
  const after = state(await scanTree(root));
  if (before.length !== after.length || before.some((entry, index) => entry !== after[index])) throw changed();
  yield* archiveEnd();
}
