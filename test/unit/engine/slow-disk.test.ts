/** The engine keeps working during a disk flush, and reports no state that a crash would undo. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { volumeCreate } from "../../../src/engine/request-schemas.ts";
import { SlowDisk } from "../../support/disks.ts";
import { request, settle, type TestHost, testHost } from "./fakes.ts";

const pathOf = (host: TestHost, id: string) => join(host.root, "data/containers", id, "container.json");
const stored = (host: TestHost, id: string) => JSON.parse(readFileSync(pathOf(host, id), "utf8"));

async function running({ engine: { containers } }: TestHost): Promise<string> {
  const { Id } = await containers.create(request());
  await containers.start(Id);
  return Id;
}

async function afterFlush<T>(disk: SlowDisk, work: Promise<T>, meanwhile = () => {}): Promise<T> {
  assert.equal(await disk.isOver(work), false, "responded before the write was durable");
  meanwhile();
  await disk.flush();
  return await work;
}

test("each lifecycle operation responds only when it is durable", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  using disk = new SlowDisk();
  const { Id } = await afterFlush(
    disk,
    containers.create(request({ name: "web", host: { RestartPolicy: { Name: "always" } } })),
  );
  await afterFlush(disk, containers.start(Id));
  assert.equal(stored(host, Id).state.status, "running");
  await afterFlush(disk, containers.rename(Id, "site"));
  await afterFlush(disk, containers.stop(Id, {}), () => assert.deepEqual(host.runtime.signals, []));
  assert.deepEqual([stored(host, Id).manuallyStopped, stored(host, Id).state.status], [true, "exited"]);
  const removal = containers.remove(Id, { force: false, volumes: false });
  await afterFlush(disk, removal, () => assert.deepEqual(host.runtime.removed, [], "its layer goes after its record"));
});

test("an exit code is reported only when it is durable", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const Id = await running(host);
  using disk = new SlowDisk();
  const early = containers.wait(Id, "next-exit").exit;
  host.runtime.processes.get(Id)?.end(7);
  await settle();
  const responses = [early, containers.wait(Id, "not-running").exit, containers.inspect(Id)];
  await afterFlush(disk, Promise.race(responses));
  assert.deepEqual([await early, stored(host, Id).state.exitCode], [{ StatusCode: 7 }, 7]);
});

test("a container that is removed while its exit is being written stays removed", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const Id = await running(host);
  using disk = new SlowDisk();
  host.runtime.processes.get(Id)?.end(0);
  await settle();
  const removal = containers.remove(Id, { force: false, volumes: false });
  await settle();
  disk.flushFirst();
  await afterFlush(disk, removal, () =>
    assert.equal(existsSync(pathOf(host, Id)), false, "a crash would bring it back"),
  );
  assert.equal(existsSync(join(pathOf(host, Id), "..")), false);
});

test("a volume is used only when its record is durable, and does not exist if that fails", async () => {
  await using host = await testHost();
  const { containers, volumes } = host.engine;
  const create = () => volumes.create(volumeCreate({ Name: "data", Labels: { a: "b" } }, ""));
  using disk = new SlowDisk();
  const refused = [create(), create()].map((one) => assert.rejects(one, /no space/));
  await disk.flush(new Error("no space"));
  await Promise.all(refused);
  await assert.rejects(volumes.inspect("data"), /no such volume/);
  // This container's own record is written without fsync.
  await afterFlush(disk, containers.create(request({ host: { AutoRemove: true, Binds: ["other:/d"] } })));
  await afterFlush(disk, Promise.all([create(), volumes.remove("data", false)]));
  assert.equal(existsSync(join(host.root, "data/volumes/data")), false);
});
