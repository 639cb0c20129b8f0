import assert from "node:assert/strict";
import { test } from "node:test";
import { retryOnVersionConflict } from "../../../src/base/version-conflict.ts";
import { outOfSequence } from "../../../src/swarm/manager/common/errors.ts";

test("an update is repeated after a version conflict, at most five times, and after no other error", async () => {
  const attemptsWith = async (errors: Error[]) => {
    let attempts = 0;
    await retryOnVersionConflict(async () => {
      const error = errors[attempts++];
      if (error) throw error;
    }).catch(() => {});
    return attempts;
  };
  assert.equal(await attemptsWith([outOfSequence(), outOfSequence()]), 3);
  assert.equal(await attemptsWith(Array(9).fill(outOfSequence())), 5);
  assert.equal(await attemptsWith([new Error("not found")]), 1);
});
