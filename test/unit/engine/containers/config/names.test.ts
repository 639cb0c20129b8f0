import assert from "node:assert/strict";
import { test } from "node:test";
import { randomName } from "../../../../../src/engine/containers/config/names.ts";

test("random names avoid names in use", () => {
  const taken = new Set<string>();
  for (let i = 0; i < 50; i++) {
    const name = randomName((n) => taken.has(n));
    assert.match(name, /^[a-z]+_[a-z]+\d*$/);
    taken.add(name);
  }
  assert.equal(taken.size, 50);
  let calls = 0;
  assert.match(
    randomName(() => ++calls < 10),
    /\d$/,
  );
});
