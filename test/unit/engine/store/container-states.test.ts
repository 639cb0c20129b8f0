import assert from "node:assert/strict";
import { test } from "node:test";
import { next, transitions } from "../../../../src/engine/store/container-states.ts";

test("every transition of the table leads to a state that the table knows", () => {
  for (const ways of Object.values(transitions)) for (const to of Object.values(ways)) assert.ok(to in transitions);
  assert.equal(next("running", "exit"), "exited");
  assert.throws(() => next("exited", "pause"), /container is exited: it cannot pause/);
});
