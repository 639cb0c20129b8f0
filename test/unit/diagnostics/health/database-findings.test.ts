/** The problems of databases: two servers on one volume, and a full disk behind a pinned path. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { databaseFindings } from "../../../../src/diagnostics/health/database-findings.ts";
import { pinnedDiskProblems } from "../../../../src/diagnostics/health/host-problems.ts";
import { PinnedDisks } from "../../../../src/engine/pinned-disks.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const usual = {
  nodeId: "one",
  source: "data",
  subpath: "",
  server: "PostgreSQL",
  state: TaskState.RUNNING,
  labels: {},
};

function findingsWith(change: Partial<typeof usual>): string[] {
  const pair = Object.entries({ db: usual, copy: { ...usual, ...change } });
  const tasks = pair.map(([serviceId, { nodeId, source, subpath, server, state }]) => {
    const mounts = [{ type: Mount_Type.VOLUME, source, target: "/data/", volumeOptions: { subpath } }];
    const status = { state, mounts: { database: { server, mounts: [{ target: "/data" }] } } };
    return create(TaskSchema, {
      serviceId,
      slot: 1n,
      nodeId,
      status,
      spec: { runtime: { case: "container", value: { mounts } } },
    });
  });
  const services = pair.map(([name, { labels }]) =>
    create(ServiceSchema, { id: name, spec: { annotations: { name, labels } } }),
  );
  const node = (id: string) =>
    create(NodeSchema, { id, description: { hostname: id }, status: { state: NodeStatus_State.READY } });
  return databaseFindings({ node, services: () => services, tasks: () => tasks }).map(
    ({ level, what }) => `${level} ${what}`,
  );
}

test("two servers on one node's volume are an error", () => {
  assert.deepEqual(findingsWith({}), ["bad copy.1 and db.1 each run PostgreSQL on volume data on one"]);
  const labels = { "skein.placement.writers": "multiple" };
  for (const change of [
    { nodeId: "two" },
    { source: "other" },
    { subpath: "part" },
    { server: "Redis" },
    { state: TaskState.FAILED },
    { labels },
  ])
    assert.deepEqual(findingsWith(change), [], JSON.stringify(change));
});

test("a nearly full disk behind pinned paths is named once, although another disk hangs", async () => {
  const clock = new VirtualClock();
  const usage = { bsize: 2 ** 20, blocks: 1000, bavail: 500, files: 1000, ffree: 500 };
  const asked: string[] = [];
  const disks = new PinnedDisks(clock, (path) => {
    asked.push(path);
    return path === "/hangs" ? new Promise(() => {}) : Promise.resolve({ ...usage });
  });
  const texts = async (change: Partial<typeof usage>) => {
    Object.assign(usage, change);
    await clock.advanceAsync(15_000);
    return pinnedDiskProblems(disks.disks, []).map(({ text }) => text);
  };
  const directories = ["/hangs", "/srv/a", "volume"].map((source) => ({ source, device: "" }));
  disks.watch([...directories, { source: "bound", device: "/srv/b" }, { source: "block", device: "/dev/sdb" }]);
  assert.deepEqual(await texts({}), []);
  assert.deepEqual(asked, ["/hangs", "/srv/a", "/srv/b"]);
  assert.deepEqual(await texts({ bavail: 5 }), ["the disk of /srv/a is nearly full: 5 MiB of 1000 MiB free"]);
  assert.deepEqual(pinnedDiskProblems(disks.disks, disks.disks), [], "the data root has its own finding");
  assert.deepEqual(await texts({ bavail: 500, ffree: 3 }), ["the disk of /srv/a is nearly full: 3 inodes free"]);
  assert.equal(asked.filter((path) => path === "/hangs").length, 1);
  disks.watch([]);
  assert.deepEqual(await texts({}), []);
});
