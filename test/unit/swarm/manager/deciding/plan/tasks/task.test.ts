import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpecSchema, TaskSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isDirty } from "../../../../../../../src/swarm/manager/deciding/plan/tasks/task.ts";

const serviceIn = (zone: string) =>
  create(ServiceSchema, { spec: { task: { placement: { constraints: [`node.labels.zone==${zone}`] } } } });
const nodeIn = (zone: string) => create(NodeSchema, { spec: { annotations: { labels: { zone } } } });

test("a task comparison is cached until its service or node changes", () => {
  const spec = create(TaskSchema, { spec: {} }).spec;
  let reads = 0;
  const task = Object.defineProperty(create(TaskSchema), "spec", { get: () => ++reads && spec });
  const [service, node] = [serviceIn("east"), nodeIn("east")];
  assert.equal(isDirty(service, task, node), false);
  reads = 0;
  assert.equal(isDirty(service, task, node), false);
  assert.equal(reads, 0);
  const moved = nodeIn("west");
  assert.equal(isDirty(service, task, moved), true);
  assert.equal(isDirty(serviceIn("west"), task, moved), false);
});

type TaskFields = MessageInitShape<typeof TaskSpecSchema>;
const running = (value: MessageInitShape<typeof ContainerSpecSchema>) => ({
  runtime: { case: "container" as const, value },
});
const differs = (a: TaskFields, b: TaskFields) =>
  isDirty(create(ServiceSchema, { spec: { task: a } }), create(TaskSchema, { spec: b }), undefined);

test("an absent value equals a zero value", () => {
  const test = ["CMD", "true"];
  const pairs = [
    [running({ healthcheck: { test } }), running({ healthcheck: { test, startInterval: {}, interval: {} } })],
    [
      running({ mounts: [{ tmpfsOptions: { mode: 1 } }] }),
      running({ mounts: [{ tmpfsOptions: { mode: 1, options: "null" } }] }),
    ],
    [running({ mounts: [{}] }), running({ mounts: [{ volumeOptions: { driverConfig: {} } }] })],
    [running({}), running({ privileges: { seccomp: {}, apparmor: {} } })],
    [{ restart: { maxAttempts: 1n } }, { restart: { maxAttempts: 1n, window: {} } }],
  ] satisfies [TaskFields, TaskFields][];
  for (const [at, [a, b]] of pairs.entries())
    assert.deepEqual([differs(a, b), differs(b, a)], [false, false], `pair ${at}`);
});

test("a zero value differs from an absent one where the default is not zero", () => {
  const zeros = [
    running({ stopGracePeriod: {} }),
    running({ init: false }),
    running({ mounts: [{}] }),
    { ...running({}), restart: {} },
    { ...running({}), restart: { condition: 2, delay: {} } },
    { ...running({}), resources: { swapBytes: 0n } },
    { ...running({}), logDriver: {} },
  ] satisfies TaskFields[];
  for (const [at, zero] of zeros.entries()) assert.equal(differs(zero, running({})), true, `case ${at}`);
});

test("references to secrets are compared without their order", () => {
  const [a, b, c] = ["a", "b", "c"].map((name) => ({
    secretId: "one",
    target: { case: "file" as const, value: { name } },
  }));
  assert.ok(a && b && c);
  assert.equal(differs(running({ secrets: [a, b] }), running({ secrets: [b, a] })), false);
  assert.equal(differs(running({ secrets: [a, b] }), running({ secrets: [c, a] })), true);
});

test("ports are compared without their order", () => {
  const [dynamic, named] = [{ targetPort: 80 }, { targetPort: 81, publishedPort: 8081 }];
  const spec = { ports: [dynamic, named] };
  const endpoint = { spec, ports: [{ ...dynamic, publishedPort: 30000 }, named] };
  const service = create(ServiceSchema, { spec: { endpoint: spec }, endpoint });
  const taskWith = (publishedPort: number) =>
    create(TaskSchema, {
      status: { state: TaskState.RUNNING },
      endpoint: { spec: { ports: [named, dynamic] }, ports: [named, { ...dynamic, publishedPort }] },
    });
  assert.equal(isDirty(service, taskWith(30000), undefined), false);
  assert.equal(isDirty(service, taskWith(30001), undefined), true);
});

test("an order is a change only where it has a meaning", () => {
  const reordered = (field: string, items: unknown[]) =>
    differs(running({ [field]: items }), running({ [field]: items.toReversed() }));
  const same = {
    mounts: [{ target: "/data" }, { target: "/backups" }],
    env: ["B=1", "A=2"],
    groups: ["b", "a"],
    capabilityAdd: ["CAP_NET_RAW", "CAP_CHOWN"],
    ulimits: [{ name: "nproc" }, { name: "nofile" }],
    hosts: ["192.0.2.1 b", "192.0.2.2 a"],
  };
  for (const [field, items] of Object.entries(same)) assert.equal(reordered(field, items), false, field);
  const meaningful = { env: ["A=1", "A=2"], hosts: ["192.0.2.1 a", "192.0.2.2 a"], args: ["a", "b"] };
  for (const [field, items] of Object.entries(meaningful)) assert.equal(reordered(field, items), true, field);
});
