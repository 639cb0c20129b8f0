/** Rule 5 of docs/reference/releases.md, for every state of a rollout's record. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { rollbackTargetAfter } from "../../../../../../../src/swarm/manager/deciding/plan/rollouts/rollback-target.ts";
import type { SlotVolumes } from "../../../../../../../src/swarm/manager/deciding/plan/slot-volumes.ts";
import type { Reader } from "../../../../../../../src/swarm/store/memory.ts";

const { UPDATING, PAUSED, COMPLETED } = UpdateStatus_UpdateState;

const specOf = (image: string, labels = {}) =>
  create(ServiceSpecSchema, {
    annotations: { name: "web", labels },
    task: { runtime: { case: "container", value: { image } } },
  });

const withoutTasks = { tasksOfService: () => [] } as unknown as Reader;

/** The target of a service with the versions 1 and 2, once `image` is deployed. */
function targetAfter(rollout: object, state: UpdateStatus_UpdateState, image: string, labels = {}): number {
  const service = create(ServiceSchema, {
    spec: specOf("v2", labels),
    specVersion: { index: 2n },
    previousSpec: specOf("v1"),
    previousSpecVersion: { index: 1n },
    rollout: { specVersion: 2n, ...rollout },
    updateStatus: { state },
  });
  const changed = rollbackTargetAfter(service, specOf(image, labels), {} as SlotVolumes, withoutTasks);
  return Number({ ...service, ...changed }.previousSpecVersion?.index);
}

// The record of version 2 and its update's state; the target after a new release, after the same one, and without trials.
const table = [
  ["has never run", {}, UPDATING, 1, 1, 2],
  ["runs", { begun: true }, UPDATING, 2, 1, 2],
  ["has failed without running", {}, PAUSED, 1, 1, 2],
  ["has run and failed", { begun: true }, PAUSED, 1, 1, 2],
  ["is retried after a failure", { begun: true, failed: true }, UPDATING, 1, 1, 2],
  ["has passed", { begun: true, passed: true }, UPDATING, 2, 2, 2],
  ["has passed during a pause", { begun: true, failed: true, passed: true }, PAUSED, 2, 2, 2],
  ["has completed", { begun: true }, COMPLETED, 2, 2, 2],
  ["has only waited for skein.after", { heldBack: true }, UPDATING, 1, 1, 1],
] as const;

for (const [name, rollout, state, ...expected] of table) {
  test(`the rollback target after a release that ${name}`, () => {
    const withoutTrials = targetAfter(rollout, state, "v3", { "skein.update.trial": "false" });
    assert.deepEqual([targetAfter(rollout, state, "v3"), targetAfter(rollout, state, "v2"), withoutTrials], expected);
  });
}
