import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, type Service, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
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

test("a label that older nodes would ignore keeps a task from them, unless it has its default value", () => {
  const requiredBy = (labels: Record<string, string>) =>
    requiredFeatures(create(TaskSchema, { serviceAnnotations: { labels } }));
  for (const value of ["local", "client"]) {
    assert.deepEqual(requiredBy({ "skein.balance": value }), [
      { feature: "balance", reason: "label skein.balance not supported" },
    ]);
  }
  for (const value of ["live", "stopped", "replace"]) {
    assert.deepEqual(requiredBy({ "skein.volume.access": value }), [
      { feature: "volume-access", reason: "label skein.volume.access not supported" },
    ]);
  }
  assert.deepEqual(requiredBy({ "skein.balance": "random", "skein.volume.access": "none", team: "local" }), []);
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
