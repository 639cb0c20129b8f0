import assert from "node:assert/strict";
import { test } from "node:test";
import { restartDelay } from "../../../../../src/engine/containers/lifecycle/restart-policy.ts";

test("restart delays double up to a minute and reset after a successful run", () => {
  const policy = { Name: "always", MaximumRetryCount: 0 };
  const exit = { exitCode: 1, ran: 10, manually: false, restarts: 0, lastDelay: 0 };
  assert.equal(restartDelay(policy, exit), 100);
  assert.equal(restartDelay(policy, { ...exit, lastDelay: 100 }), 200);
  assert.equal(restartDelay(policy, { ...exit, lastDelay: 50_000 }), 60_000);
  assert.equal(restartDelay(policy, { ...exit, lastDelay: 50_000, ran: 10_000 }), 100);
  assert.equal(restartDelay({ Name: "on-failure", MaximumRetryCount: 0 }, { ...exit, exitCode: 0 }), undefined);
});
