import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { announcedFeatures, managersLacking, requiredFeatures } from "../../../../src/swarm/specs/features.ts";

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
  const description = describedWithout("volume-move");
  const nodes = [
    { id: "worker", description },
    { id: "promoted", description, spec: { desiredRole: NodeRole.MANAGER } },
    { id: "demoted", description, role: NodeRole.MANAGER, spec: { desiredRole: NodeRole.WORKER } },
    { id: "joining", role: NodeRole.MANAGER },
    { id: "upgraded", description: describedWithout("balance"), role: NodeRole.MANAGER },
  ].map((node) => create(NodeSchema, node));
  assert.deepEqual(
    managersLacking(nodes, "volume-move").map(({ id }) => id),
    ["promoted", "demoted"],
  );
});

test("every feature for which a leader of 0.7 asks is still announced", () => {
  const released = `network-policy image-transfer image-prefetch balance volume-move move-checks volume-identity start-check
    volume-access one-off port-wait retained-logs port-forward port-probe default-encryption https https-routes`;
  assert.deepEqual(new Set(released.split(/\s+/)).difference(new Set(allFeatures)), new Set());
});
