/** Compiled code that is kept between starts, and never believed when it is not what was kept. */
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { loadWithCodeCache } from "../../../src/daemon/code-cache.ts";

/** A module as the bundle has it. */
const code = (word: string) =>
  `(function(exports,require,module,__filename,__dirname){exports.say=()=>"${word} "+require("node:path").basename(__filename)})`;

function place(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "kept-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const file = join(dir, "daemon.js");
  const names = () => readdirSync(dir).filter((name) => name !== "daemon.js");
  const start = (word: string) => {
    writeFileSync(file, code(word));
    let hasFlags = false;
    const { exports, keep } = loadWithCodeCache<{ say(): string }>(file, dir, () => {
      hasFlags = true;
    });
    assert.equal(exports.say(), `${word} daemon.js`);
    keep();
    return hasFlags;
  };
  return { dir, names, start };
}

test("code is kept once, and for other code of the same length anew", (t) => {
  const { dir, names, start } = place(t);
  assert.equal(start("one"), false, "no flags are set while there is code to keep");
  const [first = ""] = names();
  const file = () => statSync(join(dir, first)).ino;
  const kept = file();
  assert.equal(start("one"), true);
  assert.deepEqual([names(), file()], [[first], kept], "taken, and not written again");
  start("two");
  assert.equal(names().length, 1, "the other is of no use any more");
  assert.notEqual(names()[0], first);
});

test("what is cut off or altered is not believed, and replaced", (t) => {
  const { dir, names, start } = place(t);
  start("one");
  const path = join(dir, names()[0] ?? "");
  const whole = readFileSync(path);
  const altered = Buffer.from(whole);
  altered.fill(0, whole.length / 2);
  for (const bad of [Buffer.alloc(0), whole.subarray(0, 3), whole.subarray(0, whole.length / 2), altered]) {
    writeFileSync(path, bad);
    start("one");
    assert.equal(readFileSync(path).length, whole.length);
  }
});
