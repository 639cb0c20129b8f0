/** What a deploy does to a rollout's record, by rules 1, 2 and 4 of docs/reference/releases.md. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { rolloutAfterDeploy } from "../../../../../../src/swarm/manager/deciding/records/rollout.ts";
import type { Reader } from "../../../../../../src/swarm/store/memory.ts";

const { UPDATING, PAUSED, COMPLETED } = UpdateStatus_UpdateState;

const specOf = (image: string, constraints: string[] = []) =>
  create(ServiceSpecSchema, {
    annotations: { name: "web" },
    task: { runtime: { case: "container", value: { image } }, placement: { constraints } },
  });

const deploys = {
  "the same spec": specOf("v1"),
  "another image": specOf("v2"),
  "another placement": specOf("v1", ["node.role==manager"]),
};
const onTrial = { begun: true, batch: ["1"], started: [{ source: "data" }] };
const passed = { begun: true, passed: true };

// The record and its update's state, the deploy, and the fields that are set afterwards.
const table = [
  ["on trial", onTrial, UPDATING, "the same spec", ["begun", "batch", "started"]],
  ["on trial", onTrial, UPDATING, "another image", ["batch", "started"]],
  ["on trial", onTrial, UPDATING, "another placement", ["batch", "started"]],
  ["paused", onTrial, PAUSED, "the same spec", ["begun", "failed", "batch", "started"]],
  ["paused", onTrial, PAUSED, "another image", ["batch", "started"]],
  ["completed", onTrial, COMPLETED, "the same spec", ["begun", "passed"]],
  ["completed", onTrial, COMPLETED, "another image", []],
  ["paused after its trial", passed, PAUSED, "the same spec", ["begun", "passed"]],
  ["paused after its trial", passed, PAUSED, "another placement", []],
  ["held back", { heldBack: true }, UPDATING, "the same spec", ["heldBack"]],
  ["held back", { heldBack: true }, UPDATING, "another image", []],
] as const;

const fields = ["begun", "failed", "passed", "heldBack", "batch", "started"] as const;
const isSet = (value: unknown) => (Array.isArray(value) ? value.length > 0 : value);

for (const [name, record, state, deploy, expected] of table) {
  test(`a deploy of ${deploy} to a rollout that is ${name}`, () => {
    const service = create(ServiceSchema, { spec: specOf("v1"), rollout: record, updateStatus: { state } });
    const { rollout } = rolloutAfterDeploy(service, deploys[deploy], 2n, {} as Reader);
    assert.deepEqual(
      fields.filter((field) => isSet(rollout?.[field])),
      expected,
    );
  });
}
