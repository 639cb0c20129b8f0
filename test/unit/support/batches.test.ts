/** Tests how test files are grouped into processes, and that a failure in a batch is reported. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { batchesOf } from "../../support/batches.ts";

test("the unit tests of a folder share a process; system tests and isolated files run alone", () => {
  const files = [
    "test/e2e/one.root.test.ts",
    "test/swarm/two.test.ts",
    "test/swarm/three.test.ts",
    "test/unit/a/one.test.ts",
    "test/unit/a/below/two.test.ts",
    "test/unit/a/three.root.test.ts",
    "test/unit/a/apart.test.ts",
    "test/unit/b/only.test.ts",
  ];
  const batches = batchesOf(files, (file) => file.includes("apart"));
  assert.deepEqual(
    batches.filter((batch) => batch.files.length > 1),
    [{ name: "test/unit/a/", files: ["test/unit/a/one.test.ts", "test/unit/a/below/two.test.ts"] }],
  );
  assert.deepEqual(batches.flatMap((batch) => batch.files).toSorted(), files.toSorted());
  for (const { name, files } of batches) if (files.length === 1) assert.equal(name, files[0]);
});

test("files in one process keep their hooks to themselves, and one that cannot be loaded fails alone", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-together-"));
  t.after(() => removeTree(dir));
  const says = (name: string) => `import { after, beforeEach, test } from "node:test";
    beforeEach(() => console.error("${name} before")); after(() => console.error("${name} after"));
    test("${name}", () => console.error("${name} runs"));`;
  const files = Object.entries({ one: says("one"), broken: 'throw new Error("no module");', two: says("two") }).map(
    ([name, text]) => {
      writeFileSync(join(dir, `${name}.mjs`), text);
      return join(dir, `${name}.mjs`);
    },
  );
  const together = join(import.meta.dirname, "../../support/batch-entry.ts");
  const { status, stdout, stderr } = spawnSync(process.execPath, [together, ...files], { encoding: "utf8", env: {} });
  assert.deepEqual(
    stderr.trim().split("\n"),
    ["one", "two"].flatMap((name) => [`${name} before`, `${name} runs`, `${name} after`]),
  );
  assert.match(stdout, /no module/);
  assert.equal(status, 1);
});
