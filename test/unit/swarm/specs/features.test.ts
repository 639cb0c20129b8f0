import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, type Service, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { knownLabels } from "../../../../src/base/labels/table.ts";
import {
  announcedFeatures,
  managersLacking,
  promotionObstacle,
  requiredFeatures,
} from "../../../../src/swarm/specs/features.ts";

const allFeatures = announcedFeatures({ "network-policy": true, "volume-move": true });
const describedWithout = (missing: string) => ({
  engine: { plugins: allFeatures.filter((name) => name !== missing).map((name) => ({ type: "Feature", name })) },
});

test("a host that does not meet a feature's condition announces all the other features", () => {
  assert.ok(allFeatures.includes("volume-move"));
  assert.deepEqual(
    announcedFeatures({ "network-policy": true, "volume-move": false }),
    allFeatures.filter((name) => name !== "volume-move"),
  );
});

test("the feature that a label names restricts the scheduling of its tasks", () => {
  for (const { name, feature, value } of knownLabels.filter((label) => label.feature)) {
    const task = create(TaskSchema, { serviceAnnotations: { labels: { [name]: value.at(-1) ?? "" } } });
    assert.deepEqual(requiredFeatures(task), [{ feature, reason: `label ${name} not supported` }]);
  }
});

test("a node counts as a manager during its promotion and its demotion, once it has described itself", () => {
  const description = describedWithout("service-pin");
  const nodes = [
    { id: "worker", description },
    { id: "promoted", description, spec: { desiredRole: NodeRole.MANAGER } },
    { id: "demoted", description, role: NodeRole.MANAGER, spec: { desiredRole: NodeRole.WORKER } },
    { id: "joining", role: NodeRole.MANAGER },
    { id: "upgraded", description: describedWithout("balance"), role: NodeRole.MANAGER },
  ].map((node) => create(NodeSchema, node));
  assert.deepEqual(
    managersLacking(nodes, "service-pin").map(({ id }) => id),
    ["promoted", "demoted"],
  );
});

test("every feature of 0.6 is still announced, because a leader of 0.6 asks for it", () => {
  const released =
    `network-policy image-transfer image-prefetch balance volume-move move-checks volume-identity start-check
    volume-access job-schedule schedule-steps alerts service-stop one-off service-pin https`.split(/\s+/);
  for (const name of released)
    assert.ok(
      allFeatures.some((feature) => feature === name),
      name,
    );
});

test("only a missing feature that a service relies on prevents a promotion", () => {
  const managerHazard = ({ stopped }: Service) => (stopped ? "would start it" : undefined);
  const features = [{ name: "service-stop", help: "", managerHazard }] as const;
  const obstacle = (missing: string, stopped: boolean) =>
    promotionObstacle(
      create(NodeSchema, { description: describedWithout(missing) }),
      [create(ServiceSchema, { stopped })],
      features,
    );
  assert.equal(obstacle("service-stop", true), "its version of Skein would start it");
  assert.deepEqual([obstacle("service-stop", false), obstacle("balance", true)], [undefined, undefined]);
});
