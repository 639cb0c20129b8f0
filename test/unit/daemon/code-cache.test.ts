/** The V8 code cache is reused between starts, and ignored if it is corrupt. */
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { crc32 } from "node:zlib";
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
    const { exports, keep } = loadWithCodeCache<{ say(): string }>(file, dir);
    assert.equal(exports.say(), `${word} daemon.js`);
    keep();
  };
  return { dir, names, start };
}

test("the cache is written once, and rewritten for different code of the same length", (t) => {
  const { dir, names, start } = place(t);
  start("one");
  const [first = ""] = names();
  const file = () => statSync(join(dir, first)).ino;
  const kept = file();
  start("one");
  assert.deepEqual([names(), file()], [[first], kept], "a cache hit writes nothing");
  start("two");
  assert.equal(names().length, 1, "the stale cache is removed");
  assert.notEqual(names()[0], first);
});

test("a truncated or corrupt cache is ignored and replaced", (t) => {
  const { dir, names, start } = place(t);
  start("one");
  const path = join(dir, names()[0] ?? "");
  const whole = readFileSync(path);
  const altered = Buffer.from(whole);
  altered.fill(0, whole.length / 2);
  for (const bad of [Buffer.alloc(0), whole.subarray(0, 3), whole.subarray(0, whole.length / 2), altered]) {
    writeFileSync(path, bad);
    start("one");
    // V8 does not serialize the same code to the same length each time.
    const replaced = readFileSync(path);
    assert.ok(replaced.length > 4 && replaced.readUInt32LE() === crc32(replaced.subarray(4)));
  }
});
