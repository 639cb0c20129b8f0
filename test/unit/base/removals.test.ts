/** Every recursive removal goes through `removeTree`, which crosses no mount and follows no link. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { test } from "node:test";

const own = [
  // Of Node.js, over as many lines as the call has.
  /\b(rm|rmSync|rmdir|rmdirSync)\s*\([^;]*?recursive: true/s,
  // Of a shell.
  /\brm\s+(-\w+\s+)*-\w*[rR]\w*\b|"rm",\s*"-\w*[rR]/,
  /\brimraf\b/,
  // By hand: a function that removes directories and calls itself for what is in them.
  /function (\w+)\([^{]*\{(?:(?!\n\}).)*\b\1\((?:(?!\n\}).)*\brmdirSync\(/s,
];

test("nobody but removeTree removes recursively", () => {
  const root = new URL("../../../src/", import.meta.url).pathname;
  const files = globSync("**/*.ts", { cwd: root });
  assert.ok(files.length > 300);
  const guilty = files.filter((file) => {
    // Comments tell users of `docker rm`.
    const code = readFileSync(`${root}${file}`, "utf8").replace(/^\s*(\/\/|\/?\*).*$/gm, "");
    return own.some((pattern) => pattern.test(code));
  });
  // Directories of control groups have no files of their own.
  assert.deepEqual(guilty, ["kernel/process/cgroup.ts"]);
});
