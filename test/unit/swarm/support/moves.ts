/** Fixtures for the tests of drains and rebalancing. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { UpdateConfig_FailureAction, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { drainView } from "../../../../src/swarm/status/move-status.ts";
import { swarmOf } from "./changes.ts";

export const nodes = ["n1", "n2", "n3"];
export const startFirst = {
  update: {
    order: UpdateConfig_UpdateOrder.START_FIRST,
    parallelism: 1n,
    failureAction: UpdateConfig_FailureAction.ROLLBACK,
  },
};
export const container = (value: object, rest: object = {}) => ({
  task: { runtime: { case: "container" as const, value: { image: "app", ...value } }, ...rest },
});

/** A swarm in which everything that is deployed before `grow()` runs on n1. */
export async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1"]);
  return Object.assign(world, {
    async grow() {
      for (const id of ["n2", "n3"]) await world.addNode(id);
    },
    drainView() {
      const node = world.control.node("n1");
      assert.ok(node);
      return drainView(world.control, node, world.clock.now());
    },
  });
}
