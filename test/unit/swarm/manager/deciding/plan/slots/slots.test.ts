/** The model of docs/internals/slots.md: how a slot is read, and how causes combine. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { durationFromMs, timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateConfig_FailureAction, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { storedInputs } from "../../../../../../../src/swarm/manager/deciding/volumes/slot-volumes.ts";
import { readSlots } from "../../../../../../../src/swarm/manager/deciding/plan/slots/scaling.ts";
import { isUpdateWaiting } from "../../../../../../../src/swarm/manager/deciding/records/update-status.ts";
import { containerOf } from "../../../../support/changes.ts";
import { startFirst, swarm } from "../../../../support/moves.ts";
import type { World } from "../../../../support/world.ts";

const { DRAIN } = NodeSpec_Availability;
const { UPDATING, COMPLETED, ROLLBACK_STARTED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

const to = (image: string) => (spec: ServiceSpec) => Object.assign(containerOf(spec), { image });
const imageOf = ({ spec }: Task) => spec?.runtime.case === "container" && spec.runtime.value.image;
const stored = (world: World, { id }: Service) => world.control.service(id) ?? assert.fail("no such service");
const statusOf = (world: World, service: Service) => stored(world, service).updateStatus ?? assert.fail("no update");
const slotsOf = (world: World, service: Service) =>
  readSlots(storedInputs(stored(world, service), world.store.view, world.clock.now())).map((slot) =>
    "cause" in slot && slot.cause ? `${slot.phase} ${slot.cause}` : slot.phase,
  );

test("a slot passes through the phases of the diagram", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1);
  await world.grow();
  const seen = slotsOf(world, web);
  world.store.onCommit(() => seen.push(...slotsOf(world, web).filter((slot) => slot !== seen.at(-1))));
  await world.setAvailability("n1", DRAIN);
  await world.run(2_000);
  await world.end(world.running(web.id)[0]?.id ?? "");
  await world.run(6_000);
  const start = ["waiting", "starting", "running"];
  assert.deepEqual(seen, ["running", "running drain", "replacing drain", ...start, "interrupted restart", ...start]);
});

test("an update outranks a drain, and one replacement serves both", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2, startFirst);
  await world.grow();
  world.startMs = 5_000;
  await world.update(web, to("v2"));
  await world.setAvailability("n1", DRAIN);
  await world.run(1_000);
  assert.deepEqual(slotsOf(world, web), ["replacing update", "running update"]);
  await world.run(30_000);
  assert.deepEqual(world.store.view.tasksOfService(web.id).map(imageOf), ["busybox", "busybox", "v2", "v2"]);
  assert.deepEqual(world.spread([web], ["n1"]), [0]);
});

test("an update does not take a second slot down while a drain has taken one", async (t) => {
  const world = await swarm(t);
  await world.grow();
  const web = await world.deploy("web", 3);
  world.fate = () => "fail";
  await world.update(web, to("v2"));
  await world.run(1_000);
  world.fate = () => "run";
  await world.run(10_000);
  const seen = world.watch(web);
  world.startMs = 5_000;
  await world.setAvailability(world.running(web.id).find((task) => imageOf(task) !== "v2")?.nodeId ?? "", DRAIN);
  await world.run(1_000);
  await world.update(web, () => {});
  await world.run(30_000);
  assert.deepEqual([seen.fewest, statusOf(world, web).state], [2, COMPLETED]);
});

test("a rollback does not restart the failed version, and ends only once the slot runs again", async (t) => {
  const world = await swarm(t);
  const update = { parallelism: 1n, failureAction: UpdateConfig_FailureAction.ROLLBACK };
  const web = await world.deploy("web", 1, { update });
  await world.update(web, to("v2"));
  await world.run(1_000);
  world.startMs = 20_000;
  await world.end(world.running(web.id)[0]?.id ?? "");
  await world.run(10_000);
  assert.equal(statusOf(world, web).state, ROLLBACK_STARTED);
  await world.run(20_000);
  assert.equal(statusOf(world, web).state, ROLLBACK_COMPLETED);
  assert.deepEqual(world.store.view.tasksOfService(web.id).map(imageOf), ["busybox", "v2", "busybox"]);
});

test("a start-first rollback does not wait for the task that the update is still stopping", async (t) => {
  const world = await swarm(t);
  world.stopMs = 9_000;
  const web = await world.deploy("web", 1, {
    update: { ...startFirst.update, monitor: { seconds: 10n } },
    rollback: { order: startFirst.update.order },
  });
  await world.update(web, to("v2"));
  await world.run(6_000);
  await world.end(world.running(web.id)[0]?.id ?? "");
  await world.run(1_000);
  assert.deepEqual(world.running(web.id).map(imageOf), ["busybox"]);
});

test("a third leader waits for the task of an update that the first began with a faster clock", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2);
  world.startMs = 20_000;
  await world.update(web, to("v2"));
  await world.run(1_000);
  const updateStatus = { ...statusOf(world, web), startedAt: timestampFromMs(world.clock.now() + 120_000) };
  await world.store.update((tx) => tx.update("service", { ...stored(world, web), updateStatus }));
  await world.run(29_000);
  world.elect();
  await world.run(1_000);
  assert.deepEqual([world.running(web.id).length, statusOf(world, web).state], [1, UPDATING]);
});

test("deploying the old spec again cancels all successors at once, as a completed update", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 3, { update: { ...startFirst.update, parallelism: 3n } });
  const before = world.wanted(web.id).map(({ id }) => id);
  world.startMs = 20_000;
  await world.update(web, to("v2"));
  await world.run(1_000);
  await world.update(
    web,
    (spec) =>
      to("busybox")(spec) && Object.assign(spec.update ?? {}, { parallelism: 1n, delay: durationFromMs(60_000) }),
  );
  await world.run(100);
  assert.deepEqual([world.wanted(web.id).map(({ id }) => id), statusOf(world, web).state], [before, COMPLETED]);
});

test("whether an update waits does not depend on its message", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1);
  await world.update(
    web,
    (spec) => to("v2")(spec) && Object.assign(spec.annotations?.labels ?? {}, { "skein.after": "db" }),
  );
  await world.run(100);
  const { message, waiting } = statusOf(world, web);
  const waits = (status: object) => isUpdateWaiting({ updateStatus: { state: UPDATING, ...status } } as Service);
  assert.equal(waits({ waiting, message: "reworded" }), true);
  assert.equal(waits({ waiting: false, message }), false);
});
