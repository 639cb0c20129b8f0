/** The resolver, through each of the three kinds of trees that use it. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { removeTree } from "../../../../src/base/storage/remove-tree.ts";
import { exactText, displayPath, settledPath, raw } from "../../../../src/runtime/paths/byte-paths.ts";
import { lstatSync } from "../../../../src/runtime/paths/calls.ts";
import { canonicalInRoot, findInRoot, openInRoot } from "../../../../src/runtime/paths/open-in-root.ts";
import { MAX_PATH_STEPS } from "../../../../src/runtime/paths/resolve.ts";
import { Tree } from "../../../../src/runtime/paths/tree.ts";
import { readInLayers, resolveInLayers } from "../../../../src/runtime/rootfs.ts";

function makeRoot(t: TestContext, script = ":"): string {
  const outside = mkdtempSync(join(tmpdir(), "skein-paths-"));
  t.after(() => removeTree(outside));
  execFileSync("sh", ["-ec", `echo canary >file; mkdir root empty; cd root; ${script}`], { cwd: outside });
  return join(outside, "root");
}

test("symlinks and odd names resolve inside every kind of tree", (t) => {
  const root = makeRoot(
    t,
    String.raw`odd=$(printf '\377'); mkdir $odd; echo odd >$odd/file; echo top >file; ln -s $odd link; mkfifo pipe
    ln -s .. "$(printf '\357\277\275')"; ln -s ../../.. up; ln -s "$PWD/.." host; ln -s loop loop; ln -s /link absolute`,
  );
  const expected = {
    "link/file": "odd\n",
    "absolute/file": "odd\n",
    "up/file": "top\n",
    "../file": "top\n",
    "absolute/../../file": "top\n",
    "host/file": undefined,
    "missing/../file": undefined,
    "file/file": undefined,
    pipe: undefined,
  };
  for (const [path, text] of Object.entries(expected)) {
    using file = findInRoot(root, path, { leaf: true });
    assert.equal(file?.read(100)?.toString(), text, path);
    assert.equal(new Tree([root], true).read(path, 100)?.toString(), text, path);
    for (const layers of [[root], [join(root, "../empty"), root]]) assert.equal(readInLayers(layers, path), text, path);
  }
  assert.equal(canonicalInRoot(root, "/absolute/new"), "/\xff/new");
  assert.throws(() => openInRoot(root, "loop"), /too many levels of symbolic links/);
  for (const path of ["up", "absolute"]) assert.throws(() => openInRoot(root, path, { beneath: true }), /escapes/);
});

test("a deep path costs one step for each component, and links cannot multiply that beyond the budget", (t) => {
  const root = makeRoot(t);
  const deep = "/d".repeat(400);
  mkdirSync(root + deep, { recursive: true });
  writeFileSync(`${root}${deep}/0`, "found");
  for (let link = 1; link <= 30; link++) symlinkSync(`${deep}/${link - 1}`, `${root}${deep}/${link}`);
  const budget = { steps: MAX_PATH_STEPS };
  assert.ok(resolveInLayers([root], `${deep}/1`, { budget }).stat?.isFile());
  assert.equal(MAX_PATH_STEPS - budget.steps, 802);
  const descriptors = readdirSync("/proc/self/fd").length;
  assert.throws(() => readInLayers([root], `${deep}/30`), /too many path components/);
  assert.throws(() => openInRoot(root, `${deep}/30`), /too many path components/);
  assert.throws(() => new Tree([root], true).read(`${deep}/30`, 100), /too many path components/);
  assert.ok(readdirSync("/proc/self/fd").length < descriptors + 100, "the descriptors are closed");
});

test("a file that becomes a FIFO after its check is still read without blocking", (t) => {
  const root = makeRoot(t, "echo before >file");
  using file = openInRoot(root, "file", { leaf: true });
  assert.ok(file.stat.isFile());
  execFileSync("sh", ["-ec", "rm file; mkfifo file"], { cwd: root });
  assert.equal(file.read(100)?.toString(), "before\n");
});

test("display text is not a path", () => {
  assert.equal(`${displayPath(raw`\xc3\xbc\xff`)}`, "ü\ufffd");
  assert.deepEqual([raw`\xc3\xbc`, raw`\xff`].map(exactText), ["ü", undefined]);
  // @ts-expect-error: text is no raw path, because it would lose its high bytes.
  assert.equal(String(settledPath("\u012e\u012e")), "..");
  // @ts-expect-error The compiler refuses it too.
  assert.throws(() => lstatSync(displayPath("/")), { code: "ERR_INVALID_ARG_TYPE" });
});
