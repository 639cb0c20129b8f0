/** `test/unit` mirrors `src/`, so that a file's tests can be found from its path. */
import assert from "node:assert/strict";
import { existsSync, globSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

const root = join(import.meta.dirname, "../../..");

/** The folders of `test/unit` whose subject is not a module, each with what it tests. */
const otherSubjects = {
  bench: "bench/",
  console: "console/, the page in the browser",
  cost: "the cost of hostile input, in all modules",
  docs: "the manual",
  history: "the checker in test/history",
  packaging: "packaging/ and the systemd units",
  runner: "test/runner and the verdicts of other tiers",
  source: "the rules for all source files",
  year: "a year of virtual time, in all modules",
};

test("each folder of unit tests mirrors one in src/, or is listed with its subject", () => {
  const folders = new Set(globSync("**/*.test.ts", { cwd: join(root, "test/unit") }).map(dirname));
  assert.deepEqual(
    [...folders].filter((folder) => folder === "." || !existsSync(join(root, "src", folder))).sort(),
    Object.keys(otherSubjects),
  );
});
