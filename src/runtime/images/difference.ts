/**
 * What an open layer holds, as an archive of it should tell it. containerd compares two trees, all files of the image
 * against all files of the image and what was written: minutes for nothing where the layer's own directory has the answer.
 * So it gets that directory to compare with an empty one. What was deleted is marked there in overlay's way, which no
 * archive can carry; for that a tree with nothing in it but the deleted names is put below, and is what is compared with.
 * Where the directory does not have the answer, the whole trees are compared.
 */
import type { Dirent } from "node:fs";
import { chownSync, lstatSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { readFileIfAny } from "../../base/file.ts";
import { removeTree } from "../../base/remove-tree.ts";
import { isOpaque, lookup } from "../rootfs.ts";
import type { OpenLayer } from "../types.ts";

interface GrpcMount {
  readonly type: string;
  readonly source: string;
  readonly options: string[];
}

/** Directories as one tree, the first on top. */
const merged = (layers: readonly string[], options: readonly string[] = []): GrpcMount[] =>
  layers.length < 2
    ? layers.map((source) => ({ type: "bind", source, options: ["rbind", "ro"] }))
    : [{ type: "overlay", source: "overlay", options: [`lowerdir=${layers.join(":")}`, "index=off", ...options] }];

/** Some kernels leave the files of a renamed directory, and the bytes of a file with a new owner or mode, in the layers below. */
const kernelRefersDown = (): boolean =>
  ["redirect_dir", "metacopy"].some((name) => readFileIfAny(`/sys/module/overlay/parameters/${name}`)?.trim() === "Y");

/** No file is owned by it: a directory of the lower tree differs from whatever is above it. */
const NOBODY = 4_294_967_294;

/** Calls `compare` with the two trees whose difference is the layer; undefined where nothing was written. */
export async function archivable<T>(
  { key, upper, lower }: Pick<OpenLayer, "key" | "upper" | "lower">,
  run: string,
  compare: (left: GrpcMount[], right: GrpcMount[]) => Promise<T>,
  refersDown = kernelRefersDown(),
): Promise<T | undefined> {
  if (readdirSync(upper).length === 0) return undefined;
  const paths = refersDown ? undefined : await deletions(upper, lower);
  if (!paths) {
    const follow = refersDown ? ["metacopy=on"] : [];
    return await compare(merged(lower, follow), merged([upper, ...lower], follow));
  }
  if (paths.length === 0) return await compare([], merged([upper]));
  const gone = `${run}/gone-${key}`;
  mkdirSync(gone, { recursive: true, mode: 0o700 });
  try {
    for (const path of paths) place(gone, path);
    return await compare(merged([gone]), merged([upper, gone]));
  } finally {
    removeTree(gone);
  }
}

function place(root: string, path: readonly string[]): void {
  let at = root;
  for (const name of path.slice(0, -1)) {
    at = `${at}/${name}`;
    if (lstatSync(at, { throwIfNoEntry: false })) continue;
    mkdirSync(at, { mode: 0o700 });
    chownSync(at, NOBODY, NOBODY);
  }
  writeFileSync(`${at}/${path.at(-1)}`, "");
}

/** The names that are marked as deleted, or that an opaque directory hides. Undefined where a name on the way is no text. */
async function deletions(upper: string, lower: readonly string[]): Promise<string[][] | undefined> {
  const paths: string[][] = [];
  const todo = [{ at: [] as string[], hidden: false }];
  for (let next = todo.pop(); next; next = todo.pop()) {
    const { at, hidden } = next;
    const here = [upper, ...at].join("/");
    const entries = await readdir(here, { withFileTypes: true });
    const opaque = hidden || (at.length > 0 && isOpaque(here));
    const kept = new Set(entries.map(({ name }) => name));
    const covered = opaque ? namesBelow(lower, at) : [];
    if (![...kept, ...covered].every(isText)) return undefined;
    const marked = entries.filter((entry) => isWhiteout(entry, here)).map(({ name }) => name);
    for (const name of [...covered.filter((one) => !kept.has(one)), ...marked]) {
      if (lookup(lower, [...at, name]) !== undefined) paths.push([...at, name]);
    }
    for (const entry of entries) if (entry.isDirectory()) todo.push({ at: [...at, entry.name], hidden: opaque });
  }
  return paths;
}

/** Bytes that are no UTF-8 are read as this character, and the file is not found by it. */
const isText = (name: string): boolean => !name.includes("\ufffd");

const isWhiteout = (entry: Dirent, dir: string): boolean =>
  entry.isCharacterDevice() && lstatSync(`${dir}/${entry.name}`).rdev === 0;

/** Entries of a directory in any of the lower layers. */
function namesBelow(lower: readonly string[], at: readonly string[]): string[] {
  const names = new Set<string>();
  for (const layer of lower) {
    const dir = `${layer}/${at.join("/")}`;
    if (lookup([layer], at) === undefined || !lstatSync(dir).isDirectory()) continue;
    for (const name of readdirSync(dir)) names.add(name);
  }
  return [...names];
}
