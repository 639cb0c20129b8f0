import assert from "node:assert/strict";
import { test } from "node:test";
import { DetachScanner, parseDetachKeys } from "../../../../../src/engine/containers/io/detach.ts";

test("detach keys are found across chunks; broken sequences pass", () => {
  const scanner = new DetachScanner(parseDetachKeys(""));
  assert.deepEqual(scanner.push(Buffer.from("a\x10")), { pass: Buffer.from("a"), detached: false });
  assert.deepEqual(scanner.push(Buffer.from("b")).pass, Buffer.from("\x10b"));
  assert.equal(scanner.push(Buffer.from("x\x10\x11y")).detached, true);
  assert.deepEqual(parseDetachKeys("ctrl-a,b"), Buffer.from([1, 98]));
  assert.throws(() => parseDetachKeys("ctrl-é"), /Invalid detach keys/);
});
