/** The warnings for a spec that separates a pinned slot from its data. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, TaskState, TaskStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { serviceData } from "../../../../src/diagnostics/rows/service-data.ts";
import { nextTaskOf } from "../../../../src/swarm/manager/deciding/plan/tasks/task.ts";
import { anonymousDataWarnings, leftDataWarnings } from "../../../../src/swarm/volumes/left-data.ts";

const mount = (source: string, target = "/data", subpath = "") => ({
  type: source.startsWith("/") ? Mount_Type.BIND : Mount_Type.VOLUME,
  source,
  target,
  volumeOptions: { subpath },
});

const service = (...mounts: ReturnType<typeof mount>[]) =>
  create(ServiceSchema, {
    pinned: true,
    spec: { annotations: { name: "db" }, task: { runtime: { case: "container", value: { mounts } } } },
  });

const pins = Object.entries({ data: "n1", "/srv/db": "n2" }).map(([source, nodeId]) =>
  create(VolumePinSchema, { source, serviceName: "db", slot: 1n, nodeId, hostname: nodeId }),
);

const updateTo = (...mounts: ReturnType<typeof mount>[]) =>
  leftDataWarnings(service(mount("data")), service(...mounts), pins).join("\n");

test("an update with another volume or subpath says where the data stays", () => {
  for (const mounts of [[mount("other")], [mount("/srv/new")], [mount("")], []]) {
    assert.match(updateTo(...mounts), /db.1 .* stays behind in volume data on n1, which is no longer mounted/);
  }
  assert.match(updateTo(mount("data", "/data", "v2")), /now mounted at \/data \(subpath v2\)/);
  assert.match(updateTo(mount("/srv/db")), /volume data on n1.*\ndb.1 returns to bind mount \/srv\/db on n2/);
});

test("a volume that only gets another path, as for PostgreSQL 18, leaves nothing behind", () => {
  const warning = updateTo(mount("data", "/new"));
  assert.match(warning, /^volume data on n1 keeps its files, but db.1 now sees them at \/new instead of \/data\./);
  assert.doesNotMatch(warning, /behind/);
});

test("a Compose project gets its data back by a rollback, because its earlier file may name no volume", () => {
  const after = service(mount("other"));
  Object.assign(after.spec?.annotations?.labels ?? {}, { "skein.compose.node": "n1" });
  assert.match(leftDataWarnings(service(mount("data")), after, pins).join(), /run 'docker service rollback db'/);
  assert.match(updateTo(mount("other")), /restore the earlier mount/);
});

test("an update that keeps the mounts, and one of an unpinned service, gets no warning", () => {
  assert.equal(updateTo(mount("data", "/data/"), mount("more", "/more")), "");
  const unpinned = (source: string) => ({ ...service(mount(source)), pinned: false, unpinned: true });
  assert.deepEqual(leftDataWarnings(unpinned("data"), unpinned("other"), pins), []);
});

test("a service that is created again is warned only if it has another volume", () => {
  assert.deepEqual(leftDataWarnings(undefined, service(mount("data")), pins), []);
  assert.match(leftDataWarnings(undefined, service(mount("other")), pins).join(), /behind in volume data on n1/);
});

test("an image's volume is named if it is the only storage, or is about to be covered by a mount", () => {
  const status = create(TaskStatusSchema, { state: TaskState.RUNNING, mounts: { imageVolumes: ["/var/db"] } });
  const tasks = (...mounts: ReturnType<typeof mount>[]) => [{ ...nextTaskOf(service(...mounts), 1n), status }];
  assert.match(anonymousDataWarnings(service(), tasks()).join(), /does not cover the anonymous volume at \/var\/db/);
  assert.equal(anonymousDataWarnings(service(mount("data")), tasks(mount("data"))).length, 0);
  assert.equal(anonymousDataWarnings(service(mount("data", "/var/db")), tasks(mount("data"))).length, 1);
  const lookups = { node: () => undefined, nodes: () => [], volumes: () => ({ moves: [], pins: [] }) };
  assert.deepEqual(serviceData(service(), tasks(), lookups), { data: "pinned", anonymousPaths: ["/var/db"] });
});
