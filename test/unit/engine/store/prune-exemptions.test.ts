/** What pruning and the explicit commands do with the volumes and images of pinned slots. */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { busybox, type TestHost, testHost } from "../fakes.ts";

const pinned = { volumes: ["data"], images: [busybox.id] };
const pathOf = ({ root }: TestHost) => join(root, "data/prune-exemptions.json");
const pruneVolumes = async ({ engine }: TestHost) =>
  (await engine.volumes.prune(new Map([["all", ["true"]]]))).VolumesDeleted;
const pruneImages = async ({ engine }: TestHost) =>
  (await engine.images.prune(new Map([["dangling", ["false"]]]))).ImagesDeleted;

test("they are spared after a restart, are not dangling, and can be removed by name", async () => {
  await using host = await testHost();
  for (const Name of ["data", "other"]) await host.engine.volumes.create(volumeCreate({ Name }, ""));
  host.engine.pruneExemptions.set(pinned);
  await host.restart();
  const { images, volumes, pruneExemptions } = host.engine;
  assert.deepEqual([await pruneVolumes(host), await pruneImages(host)], [["other"], null]);
  assert.equal((await images.removeUnused(() => true)).count, 0);
  assert.deepEqual((await volumes.list(new Map([["dangling", ["true"]]]))).Volumes, []);
  await volumes.remove("data", false);
  await assert.rejects(volumes.inspect("data"), /no such volume/);
  pruneExemptions.set({ volumes: [], images: [] });
  assert.notEqual(await pruneImages(host), null);
});

test("they are spared although the list cannot be stored", async () => {
  await using host = await testHost();
  mkdirSync(pathOf(host));
  assert.throws(() => host.engine.pruneExemptions.set(pinned));
  assert.equal(await pruneImages(host), null);
});

test("a damaged list is replaced by the managers' next one", async () => {
  await using host = await testHost();
  writeFileSync(pathOf(host), "{");
  await host.restart();
  host.engine.pruneExemptions.set(pinned);
  await host.restart();
  assert.equal(await pruneImages(host), null);
});
