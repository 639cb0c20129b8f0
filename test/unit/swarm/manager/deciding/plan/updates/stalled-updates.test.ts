/** Updates that cannot proceed: running tasks keep serving, and none is stopped without a viable replacement. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  NetworkSpecSchema,
  NodeSpec_Availability,
  type ServiceSpec,
  ServiceSpecSchema,
  TaskSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  RestartPolicy_RestartCondition,
  UpdateConfig_FailureAction,
  UpdateConfig_UpdateOrder,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { stateOf } from "../../../../../../../src/swarm/manager/common/tasks.ts";
import { versionOf } from "../../../../../../../src/swarm/store/objects.ts";
import { createWorld, service, type World } from "../../../../support/world.ts";

const { START_FIRST } = UpdateConfig_UpdateOrder;
const { PAUSE, CONTINUE, ROLLBACK } = UpdateConfig_FailureAction;
const image = (name: string) => ({ runtime: { case: "container", value: { image: name } } }) as const;
const imageOf = (task: { spec?: ServiceSpec["task"] }) =>
  task.spec?.runtime.case === "container" ? task.spec.runtime.value.image : "";

async function update(world: World, id: string, spec: ServiceSpec, rollback = false): Promise<void> {
  const current = world.control.service(id);
  assert.ok(current);
  await world.control.updateService(id, versionOf(current), spec, rollback);
}

/** A service of two that runs `good`, in a swarm where `bad` fails. */
async function started(more: Parameters<typeof service>[1] = {}) {
  const world = await createWorld();
  await world.addNode("n1");
  await world.addNode("n2");
  world.fate = (task) => (imageOf(task) === "bad" ? "fail" : "run");
  const spec = service(2, { task: create(TaskSpecSchema, image("good")), ...more });
  const { id } = await world.control.createService(spec);
  await world.run(1000);
  const asking = (name: string, task: object = {}): ServiceSpec =>
    create(ServiceSpecSchema, { ...spec, task: create(TaskSpecSchema, { ...image(name), ...task }) });
  return { world, id, spec, asking };
}

test("a repeated start-first update fails and pauses again while the old tasks keep serving", async () => {
  const { world, id, asking } = await started({
    update: { parallelism: 1n, order: START_FIRST, failureAction: PAUSE },
  });
  const old = world.running(id).map((task) => task.id);
  for (const round of [1, 2, 3]) {
    await update(world, id, asking("bad"));
    await world.run(5000);
    assert.equal(world.control.service(id)?.updateStatus?.state, UpdateStatus_UpdateState.PAUSED, `round ${round}`);
    await world.run(120_000);
    assert.deepEqual(
      world.wanted(id).map((task) => task.id),
      old,
      `round ${round}: one task in each place`,
    );
  }
  const tries = world.store.view.tasksOfService(id).filter((task) => imageOf(task) === "bad");
  assert.equal(tries.length, 3, "each was tried once");
  await update(world, id, asking("better"));
  await world.run(30_000);
  assert.deepEqual(world.running(id).map(imageOf), ["better", "better"]);
  world.close();
});

test("a start-first update that continues on failure follows the restart policy while the old tasks run", async () => {
  const { world, id, asking } = await started({
    update: { parallelism: 2n, order: START_FIRST, failureAction: CONTINUE },
  });
  const old = world.running(id).map((task) => task.id);
  let tries = 0;
  world.store.onCommit((changes) => {
    for (const { kind, action, object } of changes) if (kind === "task" && action === "create" && object) tries++;
  });
  await update(world, id, asking("bad", { restart: { condition: RestartPolicy_RestartCondition.NONE } }));
  await world.run(60_000);
  assert.equal(tries, 2);
  assert.deepEqual(
    world.wanted(id).map((task) => task.id),
    old,
  );
  tries = 0;
  await update(
    world,
    id,
    asking("bad", { restart: { condition: RestartPolicy_RestartCondition.ANY, delay: { seconds: 10n } } }),
  );
  await world.run(60_000);
  assert.ok(tries >= 8 && tries <= 14, `${tries}`);
  assert.deepEqual(
    world.running(id).map((task) => task.id),
    old,
  );
  world.close();
});

async function onNetwork(failureAction: UpdateConfig_FailureAction) {
  const found = await started({ update: { parallelism: 0n, failureAction } });
  const { world, id, asking } = found;
  const network = await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "old" } }));
  await update(world, id, asking("good", { networks: [{ target: network.id }] }));
  await world.run(30_000);
  assert.equal(world.running(id)[0]?.networks.length, 1);
  return { ...found, network };
}

test("a rollback to a network that is gone is refused before anything stops", async () => {
  const { world, id, spec, asking, network } = await onNetwork(PAUSE);
  await update(world, id, asking("better"));
  await world.run(30_000);
  await world.control.removeNetwork(network.id);
  const before = world.running(id).map((task) => task.id);
  await assert.rejects(update(world, id, spec, true), /cannot be rolled back: network \w+ not found/);
  await world.run(30_000);
  assert.deepEqual(
    world.running(id).map((task) => task.id),
    before,
  );
  world.close();
});

test("an update that fails is not rolled back to a network that is gone: it pauses and says why", async () => {
  const { world, id, asking, network } = await onNetwork(ROLLBACK);
  world.startMs = 3000;
  await update(world, id, asking("bad"));
  await world.run(1000);
  await world.control.removeNetwork(network.id);
  await world.run(30_000);
  const status = world.control.service(id)?.updateStatus;
  assert.equal(status?.state, UpdateStatus_UpdateState.PAUSED);
  assert.match(status?.message ?? "", /it cannot be rolled back: network \w+ not found; .*docker service update/);
  world.close();
});

test("a paused node keeps its tasks though its labels go, until it is active again", async () => {
  const world = await createWorld();
  await world.addNode("n1", { labels: { disk: "ssd" } });
  const { id } = await world.control.createService(
    service(1, { task: { ...image("good"), placement: { constraints: ["node.labels.disk==ssd"] } } }),
  );
  await world.run(1000);
  await world.setNode("n1", { availability: NodeSpec_Availability.PAUSE });
  await world.setNode("n1", { labels: {} });
  await world.run(10_000);
  assert.equal(world.running(id).length, 1);
  await world.setNode("n1", { availability: NodeSpec_Availability.ACTIVE });
  await world.run(10_000);
  assert.equal(world.running(id).length, 0);
  assert.ok(world.wanted(id).every((task) => stateOf(task) < 512));
  world.close();
});

test("a port cannot be published while there is no ingress network", async () => {
  const { world, spec, id } = await started();
  await world.control.removeNetwork("ingress");
  const ports = (publishMode: number) => ({ ports: [{ targetPort: 80, publishedPort: 8080, publishMode }] });
  const refused = /service needs ingress network, but no ingress network is present/;
  await assert.rejects(world.control.createService(service(1, { endpoint: ports(0) })), refused);
  await assert.rejects(update(world, id, { ...spec, endpoint: service(1, { endpoint: ports(0) }).endpoint }), refused);
  await world.control.createService(service(1, { endpoint: ports(1) }));
  world.close();
});
