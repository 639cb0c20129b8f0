/** What Docker's commands do with a volume that is being moved, or has moved. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import type { EngineContext } from "../../../../src/engine/context.ts";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { request, type TestHost, testHost } from "../fakes.ts";

const ref = { id: "move1", volumes: ["data"] };
const everything = new Map([["all", ["true"]]]);
const create = (host: TestHost) => host.engine.volumes.create(volumeCreate({ Name: "data" }, ""));
const user = async (host: TestHost) =>
  (await host.engine.containers.create(request({ host: { Binds: ["data:/data"] } }))).Id;

test("no container starts on a sealed volume and nothing removes it, until the move is aborted", async () => {
  await using host = await testHost();
  const file = join(String((await create(host)).Mountpoint), "f");
  writeFileSync(file, "rows");
  const id = await user(host);
  await host.engine.containers.start(id);
  await assert.rejects(host.engine.transfers.seal(ref), new RegExp(`volume data is in use - \\[${id}\\]`));
  await host.engine.containers.stop(id, {});
  await host.engine.transfers.seal(ref);
  await host.restart();
  const { containers, transfers, volumes } = host.engine;
  const sealed = /data: the volume is sealed until its move or restore move1 ends; its files are at \/.*\/data\/_data/;
  await assert.rejects(containers.start(id), sealed);
  await containers.remove(id, { force: false, volumes: true });
  await assert.rejects(user(host), sealed);
  await assert.rejects(create(host), sealed);
  await assert.rejects(volumes.remove("data", true), sealed);
  assert.deepEqual((await volumes.prune(everything)).VolumesDeleted, []);
  await transfers.end({ ...ref, outcome: "aborted", role: "source", movedTo: "worker-2" });
  await containers.start(await user(host));
  assert.equal(readFileSync(file, "utf8"), "rows");
});

test("a tombstone names the volume's node, outlasts a prune, and is removed only by name", async () => {
  await using host = await testHost();
  await create(host);
  const { context } = host.engine as unknown as { context: EngineContext };
  await context.volumes.update("data", { sealed: { transfer: "move1", movedTo: "worker-2" } });
  const { volumes } = host.engine;
  const moved = /the volume has moved to node worker-2; to create an empty one here, first run 'docker volume rm data'/;
  await assert.rejects(user(host), moved);
  await assert.rejects(create(host), moved);
  assert.match(JSON.stringify((await volumes.inspect("data")).Status), moved);
  assert.deepEqual((await volumes.prune(everything)).VolumesDeleted, []);
  assert.deepEqual((await volumes.list(new Map([["dangling", ["true"]]]))).Volumes, []);
  await volumes.remove("data", false);
  assert.equal((await create(host)).Status, undefined);
});
