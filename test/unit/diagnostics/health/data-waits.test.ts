/** Each wait that protects data names its remedy in `docker service ps`, `skein wait` and `skein doctor`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { clone, create } from "@bufbuild/protobuf";
import { type Service, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { type Mount, Mount_Type, MountSchema } from "#proto/docker/swarmkit/types_pb.js";
import { serviceFinding } from "../../../../src/diagnostics/health/service-findings.ts";
import { serviceStates } from "../../../../src/diagnostics/health/swarm-findings.ts";
import { volumeRecordsOf } from "../../../../src/diagnostics/rows/service-data.ts";
import { containerOf } from "../../../../src/swarm/specs/image-pin.ts";
import { taskError } from "../../../../src/swarm/status/service-status.ts";
import { lostPinWarning } from "../../../../src/swarm/volumes/pin-warnings.ts";
import { SEPARATE, STAY, scale, swarm, volume } from "../../swarm/support/stateful.ts";

type World = Awaited<ReturnType<typeof swarm>>;

const mounting = (name: string) => (spec: ServiceSpec) =>
  void containerOf(spec.task)?.mounts.push(create(MountSchema, volume(name)));

async function changed(world: World, service: Service, change: (spec: ServiceSpec) => void) {
  await world.update(service, change);
  return service;
}

/** The volumes `a` and `b` are pinned on different nodes. */
async function twoGroups(world: World) {
  const first = await world.deploy({ name: "a", image: "a", mounts: [volume("a")] });
  const second = await world.deploy({ name: "b", image: "b", mounts: [volume("b")] });
  assert.notEqual(world.task(first).nodeId, world.task(second).nodeId);
  return second;
}

const writer = /docker service rm db.*skein\.placement\.writers=multiple/;
const move = /skein service move [ab]\.1 n\d/;
const waits: [string, (world: World) => Promise<Service>, RegExp][] = [
  ["a second writer", (world) => world.deploy().then(() => world.deploy({ name: "renamed" })), writer],
  [
    "an update that makes a second writer",
    async (world) => {
      await world.deploy();
      return changed(world, await world.deploy({ name: "other", mounts: [] }), mounting("data"));
    },
    writer,
  ],
  [
    "a further replica",
    async (world) => changed(world, await world.deploy(), scale(2n)),
    /skein\.replica\.volumes=separate.*skein\.placement\.writers=multiple/,
  ],
  [
    "a separate replica without a node",
    (world) => world.deploy({ replicas: 4, labels: SEPARATE }),
    /docker service scale db=/,
  ],
  [
    "a new service in two groups",
    (world) => twoGroups(world).then(() => world.deploy({ mounts: [volume("a"), volume("b")] })),
    move,
  ],
  ["an update that joins two groups", async (world) => changed(world, await twoGroups(world), mounting("a")), move],
];

for (const [what, begin, remedy] of waits) {
  test(`${what} waits, and names its remedy`, async (t) => {
    const world = await swarm(t, { image: "postgres" });
    const { id } = await begin(world);
    await world.run(60_000);
    const { control, clock } = world;
    const state = serviceStates(control, volumeRecordsOf(control), clock.now()).find((one) => one.id === id);
    assert.ok(state);
    assert.match(world.wanted(id).map(taskError).join("\n"), remedy);
    assert.deepEqual([state.verdict.state, state.verdict.cause], ["pending", "blocked"]);
    assert.match(state.verdict.reason, remedy);
    const found = serviceFinding(state);
    assert.match(found?.why ?? "", remedy);
    assert.equal(found?.code, "service-start-held");
  });
}

test("`skein service unpin` is not reported as the loss of a label", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  await world.control.unpinService(db.id);
  assert.equal(lostPinWarning(db, world.control.service(db.id) as Service), undefined);
});

test("a lost label is reported only while the service mounts something to pin", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY, mounts: [volume("data")] });
  const warningWith = (mounts: Mount[]) => {
    const after = clone(ServiceSchema, db);
    Object.assign(after.spec?.annotations ?? {}, { labels: {} });
    Object.assign(containerOf(after.spec?.task) ?? {}, { mounts });
    return lostPinWarning(db, after);
  };
  const directory = create(MountSchema, { type: Mount_Type.BIND, source: "/srv/data", target: "/data" });
  assert.match(warningWith([directory]) ?? "", /no longer pinned/);
  assert.equal(warningWith([create(MountSchema, { type: Mount_Type.TMPFS, target: "/data" })]), undefined);
});
