/** `--chmod`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { modeOf } from "../../../../src/builder/run/owner.ts";

test("octal and symbolic modes", () => {
  for (const [text, from, to, isDirectory = false] of [
    ["02775", 0o644, 0o2775],
    ["g=u", 0o2740, 0o2770],
    ["go=u-w", 0o700, 0o755],
    ["o+g,u-g", 0o750, 0o255],
    ["u=rwX,go=rX", 0o700, 0o755],
    ["a=rX", 0o600, 0o444],
    ["a=rX", 0o600, 0o555, true],
    ["a-x,u+X", 0o755, 0o744],
    ["ug+s,+t", 0o755, 0o7755],
    ["go=", 0o3777, 0o1700, true],
  ] as const) {
    assert.equal(modeOf(text)({ mode: from, isDirectory: () => isDirectory }).toString(8), to.toString(8), text);
  }
  for (const text of ["10000", "8", "u", "u+q", "u+x,"]) assert.throws(() => modeOf(text), /invalid chmod parameter/);
});
