/** What the managers learn when a user deletes a pinned volume. */
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { PinnedDirectorySchema } from "#proto/docker/swarmkit/objects_pb.js";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { request, settle, type TestHost, testHost } from "../fakes.ts";

async function createPinned({ engine, clock }: TestHost, Name: string, DriverOpts = {}) {
  await engine.volumes.create(volumeCreate({ Name, DriverOpts }, ""));
  (await engine.pinnedDirectories.check(create(PinnedDirectorySchema, { source: Name, checkId: "c" }))).accept();
  await clock.advanceAsync(0);
}

/** Opens a session, and returns the names in each request. */
function connect({ engine }: TestHost, respond = async () => {}): string[][] {
  const requests: string[][] = [];
  engine.deletionReports.connect(async (volumes) => {
    requests.push(volumes.map(({ name }) => name));
    await respond();
  });
  return requests;
}

async function sentAfterRestart(host: TestHost): Promise<string[][]> {
  await host.restart();
  const requests = connect(host);
  await settle();
  return requests;
}

test("rm and prune return once the managers know, and only pinned volumes cost a request", async () => {
  await using host = await testHost();
  const { volumes } = host.engine;
  for (const name of ["aa", "bb", "cc"]) await createPinned(host, name);
  await createPinned(host, "nfs", { type: "nfs", o: "addr=127.0.0.1", device: ":/export" });
  for (const Name of ["xx", "yy"]) await volumes.create(volumeCreate({ Name }, ""));
  let stored = 0;
  const requests = connect(host, () => settle().then(() => void stored++));
  for (const name of ["xx", "aa", "nfs"]) await volumes.remove(name, false);
  assert.equal(stored, 2);
  await volumes.prune(new Map([["all", ["true"]]]));
  assert.deepEqual([requests, stored], [[["aa"], ["nfs"], ["bb", "cc"]], 3]);
  assert.deepEqual(await sentAfterRestart(host), []);
});

test("a report identifies the data, and says whether a service was known to mount it", async () => {
  await using host = await testHost();
  await createPinned(host, "data");
  const identity = { swarm: "s", dataId: "d", generation: 3, tombstone: false, proof: undefined };
  await host.engine.context.volumes.update("data", { identity });
  host.engine.pruneExemptions.set({ volumes: ["data"], images: [] });
  const sent: object[] = [];
  host.engine.deletionReports.connect(async (volumes) => void sent.push(...volumes));
  await host.engine.volumes.remove("data", false);
  assert.deepEqual(sent, [{ name: "data", checkId: "c", dataId: "d", generation: 3, wasInUse: true }]);
});

test("without a manager, or with one that refuses or hangs, the report is delivered later", async () => {
  await using host = await testHost();
  const { volumes } = host.engine;
  for (const name of ["aa", "bb", "cc"]) await createPinned(host, name);
  await volumes.remove("aa", false);
  const refused = connect(host, () => Promise.reject(new Error("unimplemented")));
  await volumes.remove("bb", false);
  const attempts = refused.length;
  await host.clock.advanceAsync(10_000);
  assert.deepEqual(refused.slice(attempts), [["aa", "bb"]]);
  connect(host, () => new Promise(() => {}));
  let isDone = false;
  void volumes.remove("cc", false).then(() => (isDone = true));
  while (!isDone) await Promise.all([host.clock.advanceAsync(500), settle()]);
  assert.deepEqual(await sentAfterRestart(host), [["aa", "bb", "cc"]]);
});

test("a crash during a deletion leaves a report only if the volume is gone", async () => {
  await using host = await testHost();
  await createPinned(host, "data");
  const path = join(host.root, "data/deleted-volumes.json");
  const { volumes } = host.engine.context;
  let duringDeletion = "";
  volumes.remove = async () => {
    duringDeletion = readFileSync(path, "utf8");
    throw new Error("killed");
  };
  await assert.rejects(host.engine.volumes.remove("data", false), /killed/);
  writeFileSync(path, duringDeletion);
  assert.deepEqual(await sentAfterRestart(host), []);
  writeFileSync(path, duringDeletion);
  rmSync(join(host.root, "data/volumes/data"), { recursive: true });
  assert.deepEqual(await sentAfterRestart(host), [["data"]]);
});

test("nothing is reported of a volume that is in use, was created again, has moved away or has vanished", async () => {
  await using host = await testHost();
  const { volumes, containers, context } = host.engine;
  for (const name of ["used", "again", "moved", "vanished"]) await createPinned(host, name);
  await containers.create(request({ host: { Binds: ["used:/data"] } }));
  await assert.rejects(volumes.remove("used", false), /in use/);
  await volumes.remove("again", false);
  await volumes.create(volumeCreate({ Name: "again" }, ""));
  await context.volumes.update("moved", { sealed: { transfer: "t", movedTo: "other" } });
  await volumes.remove("moved", false);
  rmSync(join(host.root, "data/volumes/vanished"), { recursive: true });
  assert.deepEqual(await sentAfterRestart(host), []);
  await host.engine.volumes.remove("vanished", true);
  assert.deepEqual(await sentAfterRestart(host), []);
});
