/** The failure count of a service, and the amounts in the scheduler's errors. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, type ResourcesSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { failuresOf } from "../../../../src/swarm/status/failures.ts";
import { discrete } from "../../../../src/swarm/manager/deciding/scheduler/generic.ts";
import { NodeInfo } from "../../../../src/swarm/manager/deciding/scheduler/nodes.ts";
import { placeTasks } from "../../../../src/swarm/manager/deciding/scheduler/place.ts";
import { createWorld, service } from "../support/world.ts";

test("failures are counted beyond the history limit, for an hour", async () => {
  const world = await createWorld();
  await world.addNode("n1");
  const failed = new Set<string>();
  world.store.onCommit((changes) => {
    for (const { kind, object } of changes)
      if (kind === "task" && object.status?.state === TaskState.REJECTED) failed.add(object.id);
  });
  world.fate = () => "reject";
  const { id } = await world.control.createService(service(2));
  await world.run(130_000);
  const tasks = world.store.view.tasksOfService(id);
  assert.ok(failed.size > 40 && tasks.length <= 12, `${failed.size} failures, ${tasks.length} tasks`);
  assert.equal(failuresOf(tasks, world.clock.now()), failed.size);
  assert.equal(failuresOf(tasks, world.clock.now() + 3_600_000), 0);
  world.close();
});

test("a task that was stopped for its host's shutdown is not a failure", () => {
  const counted = (err: string) =>
    failuresOf([create(TaskSchema, { status: { state: TaskState.FAILED, err, timestamp: { seconds: 60n } } })], 90_000);
  assert.deepEqual([counted("the host went down"), counted("task: non-zero exit (1)")], [0, 1]);
});

type Resources = MessageInitShape<typeof ResourcesSchema>;

function explanation(reservations: Resources, count: number, constraints: string[] = []): string {
  const node = (id: string, resources: Resources) =>
    new NodeInfo(
      create(NodeSchema, {
        id,
        spec: {},
        status: { state: NodeStatus_State.READY },
        description: { hostname: id, resources },
      }),
    );
  const nodes = [
    node("small", { memoryBytes: 1n << 30n, nanoCpus: 1_000_000_000n }),
    node("big", { memoryBytes: 4n << 30n, nanoCpus: 2_000_000_000n, generic: [discrete("gpu", 3n)] }),
  ];
  const spec = { resources: { reservations }, placement: { constraints } };
  const tasks = Array.from({ length: count }, (_, index) =>
    create(TaskSchema, { id: `t${index}`, serviceId: "s", spec }),
  );
  return placeTasks(tasks, nodes, 0).explanation.replace(
    "no suitable node (insufficient resources on 2 nodes); closest is ",
    "",
  );
}

test("the error names what the closest eligible node lacks, after other tasks' reservations", () => {
  assert.equal(
    explanation({ memoryBytes: 5n << 29n }, 2),
    "big: memory short by 1 GiB (2.5 GiB requested, 1.5 GiB unreserved)",
  );
  assert.equal(explanation({ generic: [discrete("gpu", 2n)] }, 2), "big: gpu short by 1 (2 requested, 1 unreserved)");
  assert.equal(
    explanation({ memoryBytes: 8n << 30n, nanoCpus: 2_500_000_000n }, 1, ["node.hostname==small"]),
    "small: memory short by 7 GiB (8 GiB requested, 1 GiB unreserved), CPU short by 1.5 (2.5 requested, 1 unreserved)",
  );
});
