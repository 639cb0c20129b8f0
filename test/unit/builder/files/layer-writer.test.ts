import assert from "node:assert/strict";
import {
  linkSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { LayerFileWriter } from "../../../../src/builder/files/layer-writer.ts";
import { digestOf } from "../../../../src/builder/files/digest.ts";
import { Patterns } from "../../../../src/builder/files/patterns.ts";
import { select } from "../../../../src/builder/files/select.ts";
import { Tree } from "../../../../src/runtime/paths/tree.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-compose-"));
after(() => rmSync(scratch, { recursive: true }));

const FILES = 700;
let layers = 0;

/** Copies a directory into a new layer on top of `lower`. */
async function copied(from: string, dest: string, lower: readonly string[]): Promise<string> {
  const upper = join(scratch, `layer-${++layers}`);
  mkdirSync(upper);
  const composer = new LayerFileWriter({ key: upper, parent: "", upper, lower });
  const tree = new Tree([from], false);
  const options = { owner: undefined, mode: undefined, exclude: new Patterns([]), signal: AbortSignal.timeout(60_000) };
  await composer.put(tree, await select(tree, ["/"], { parents: false, exclude: [] }), dest, options);
  return upper;
}

const inodes = (dir: string): number[] =>
  Array.from({ length: FILES }, (_, file) => lstatSync(join(dir, String(file))).ino);

test("files of other images are hard-linked, but never twice into one image", async () => {
  const context = join(scratch, "context");
  mkdirSync(context);
  for (let file = 0; file < FILES; file++) writeFileSync(join(context, String(file)), `${file}`);
  const own = inodes(context);
  const taken = (layer: string) => inodes(layer).filter((inode, file) => inode === own[file]).length;
  const first = await copied(context, "/app/", []);
  assert.equal(taken(join(first, "app")), FILES);
  // Another image, whose lower layers have none of these files.
  const base = join(scratch, "base");
  mkdirSync(base);
  writeFileSync(join(base, "one"), "");
  linkSync(join(base, "one"), join(base, "two"));
  const other = await copied(context, "/app/", [base]);
  assert.equal(taken(join(other, "app")), FILES - 500);
  // The same image again: `mv /app/1 /again/1` would do nothing where both are one file.
  const again = await copied(context, "/again/", [first]);
  assert.equal(taken(join(again, "again")), 0);
  assert.equal(readFileSync(join(again, "again/699"), "utf8"), "699");
  // Copying from a layer adds hard links to that layer's files.
  const out = await copied(join(again, "again"), "/out/", [base]);
  const back = await copied(join(out, "out"), "/back/", [again]);
  const before = new Set(inodes(join(again, "again")));
  assert.equal(inodes(join(back, "back")).filter((inode) => before.has(inode)).length, 0);
});

test("directory timestamps are preserved, including for existing directories", async () => {
  const context = join(scratch, "dated");
  const directories = ["", "a", "a/b"];
  for (const dir of directories) mkdirSync(join(context, dir));
  for (const dir of directories) writeFileSync(join(context, dir, "file"), "");
  for (const [index, dir] of directories.entries()) utimesSync(join(context, dir), 0, index + 1);
  const times = (root: string) => directories.map((dir) => lstatSync(join(root, dir)).mtimeMs);
  const first = await copied(context, "/new", []);
  assert.deepEqual(times(join(first, "new")), [1000, 2000, 3000]);
  assert.deepEqual(times(join(await copied(context, "/new/", [first]), "new")), [1000, 2000, 3000]);
});

test("with --parents, copy and digest leave out the same files, by the paths that they keep", async () => {
  const context = join(scratch, "excluding");
  mkdirSync(join(context, "a/b"), { recursive: true });
  const files = ["a/b/x", "a/b/y", "a/x"];
  for (const file of files) writeFileSync(join(context, file), "");
  const tree = new Tree([context], false);
  const check = async (source: string, exclude: string[], wanted: string[]) => {
    const upper = mkdtempSync(join(scratch, "layer-"));
    const selected = await select(tree, [source], { parents: true, exclude });
    const options = { exclude: new Patterns(exclude), signal: new AbortController().signal };
    const composer = new LayerFileWriter({ key: upper, parent: "", upper, lower: [] });
    await composer.put(tree, selected, "/", { ...options, owner: undefined, mode: undefined });
    const there = readdirSync(upper, { recursive: true, encoding: "utf8" });
    const read: string[] = [];
    await digestOf(tree, selected, { ...options, known: (path) => void read.push(path) });
    assert.deepEqual([files.filter((file) => there.includes(file)), read], [wanted, wanted]);
  };
  await check("a", ["a/b/x"], ["a/b/y", "a/x"]);
  await check(".", ["a/x"], ["a/b/x", "a/b/y"]);
  await check("a", ["a/x"], ["a/b/x", "a/b/y"]);
  await check("**/x", ["**/b"], ["a/x"]);
  await check("a/b", ["a", "!a/b/y"], ["a/b/y"]);
});

test("two stars are any number of directories only with --parents", async () => {
  const context = join(scratch, "stars");
  mkdirSync(join(context, "a/b"), { recursive: true });
  for (const file of ["x", "a/x", "a/b/x"]) writeFileSync(join(context, file), "");
  const found = async (parents: boolean) =>
    (await select(new Tree([context], false), ["**/x"], { parents, exclude: [] })).map(({ path }) => path);
  assert.deepEqual(await found(false), ["a/x"]);
  assert.deepEqual(await found(true), ["a/b/x", "a/x", "x"]);
});
