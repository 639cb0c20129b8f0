/** State on disk that the engine cannot read: nothing is lost, a warning is shown, and it is restored once readable. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { type SkeinError, unavailable } from "../../../../src/base/errors.ts";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { busybox, request, settle, type TestHost, testHost } from "../fakes.ts";

const warnings = async (host: TestHost) => (await host.diagnostics.findings()).map(({ what }) => what);
const recordOf = (host: TestHost, id: string) => join(host.root, "data/containers", id, "container.json");

/** The ways in which a record can be too new or damaged. */
const unreadable: Record<string, (text: string) => string> = {
  "another status": (text) => text.replace('"status":"created"', '"status":"hibernated"'),
  "another kind of mount": (text) => text.replace('"type":"volume"', '"type":"cluster"'),
  "another kind of value": (text) => text.replace('"restartCount":0', '"restartCount":{"all":0}'),
  "a later format": (text) => text.replace("{", '{"format":2,'),
  "its end is missing": (text) => text.slice(0, -40),
  "it is empty": () => "",
};

for (const [what, change] of Object.entries(unreadable)) {
  test(`an unreadable container record loses nothing: ${what}`, async () => {
    await using host = await testHost();
    const { Id } = await host.engine.containers.create(request({ name: "web", host: { Binds: ["data:/d"] } }));
    const path = recordOf(host, Id);
    const whole = readFileSync(path, "utf8");
    const changed = change(whole);
    assert.notEqual(changed, whole);
    writeFileSync(path, changed);
    await host.restart();
    assert.equal(readFileSync(path, "utf8"), changed, "the record is left as it is");
    assert.deepEqual(host.runtime.removed, [], "and its layer");
    assert.match((await warnings(host)).join("\n"), new RegExp(`container (web|${Id}) is left as it is`));
    const refused = (error: SkeinError) => error.status === 409 && error.message.includes(path);
    await assert.rejects(host.engine.containers.remove(Id, { force: true, volumes: true }), refused);
    if (changed !== "") {
      await assert.rejects(host.engine.containers.create(request({ name: "web" })), /already in use by container/);
    }
    await assert.rejects(host.engine.volumes.remove("data", false), /in use/);
    assert.deepEqual((await host.engine.volumes.prune(new Map([["all", ["1"]]]))).VolumesDeleted ?? [], []);
    await assert.rejects(host.engine.images.remove("alpine", { force: false }), /in use/);
    writeFileSync(path, whole);
    await host.restart();
    assert.equal(host.engine.containers.state("web").status, "created");
    assert.deepEqual(await warnings(host), []);
  });
}

test("a created container gets its layer if the daemon crashed before creating it", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web" }));
  const { Id: ran } = await host.engine.containers.create(request({ name: "ran" }));
  await host.engine.containers.start(ran);
  host.runtime.specs.clear();
  host.runtime.processes.clear();
  await host.restart();
  assert.deepEqual(
    [...host.runtime.specs.keys()],
    [Id],
    "a container that has run does not silently get an empty layer",
  );
});

test("a container with an unreadable record keeps running, and its output is logged", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web" }));
  await host.engine.containers.start(Id);
  const path = recordOf(host, Id);
  writeFileSync(path, readFileSync(path, "utf8").replace('"status":"running"', '"status":"moving"'));
  await host.restart();
  assert.deepEqual(host.network.alive, [Id], "its network is kept");
  await settle();
  host.runtime.processes.get(Id)?.say("still here\n");
  await settle();
  assert.match(readFileSync(join(host.root, "data/containers", Id, `${Id}-json.log`), "utf8"), /still here/);
  assert.deepEqual(host.runtime.signals, []);
});

test("only containers that this engine was creating or removing are cleaned up, and none without their directory", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web" }));
  const half = "ab".repeat(32);
  mkdirSync(join(host.root, "data/containers", half));
  host.runtime.specs.set(half, host.runtime.specs.get(Id) ?? assert.fail());
  await host.restart();
  assert.deepEqual(host.runtime.removed, [half]);
  assert.ok(!existsSync(join(host.root, "data/containers", half)));
  rmSync(join(host.root, "data/containers"), { recursive: true });
  await host.restart();
  await host.restart();
  assert.deepEqual(host.runtime.removed, [half]);
  assert.match((await warnings(host)).join("\n"), new RegExp(`container ${Id} of containerd was not removed`));
});

test("a crash while a --rm container's layer was being removed: the next start finishes it", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web", host: { AutoRemove: true } }));
  const remove = host.runtime.remove.bind(host.runtime);
  host.runtime.remove = async () => {
    throw unavailable("containerd is away");
  };
  await host.engine.containers.remove(Id, { force: false, volumes: false });
  host.runtime.remove = remove;
  await host.restart();
  assert.deepEqual(host.runtime.removed, [Id]);
  assert.ok(!existsSync(join(host.root, "data/containers", Id)));
});

test("unrelated files in the containers directory are ignored", async () => {
  await using host = await testHost();
  const dir = join(host.root, "data/containers");
  writeFileSync(join(dir, "file"), "mine");
  writeFileSync(join(dir, "cd".repeat(32)), "mine");
  mkdirSync(join(dir, "lost+found"));
  await host.engine.volumes.create(volumeCreate({ Name: "data" }, ""));
  await host.restart();
  assert.equal(readFileSync(join(dir, "file"), "utf8"), "mine");
  assert.equal((await warnings(host)).length, 3);
});

test("an image of another engine's container on the same containerd is in use", async () => {
  await using host = await testHost();
  const { images } = host.engine;
  const all = new Map([["dangling", ["false"]]]);
  const theirs = [{ id: "ef".repeat(32), imageId: busybox.id }];
  host.runtime.madeFrom = async () => theirs;
  assert.equal((await images.prune(all)).ImagesDeleted, null);
  await assert.rejects(images.remove("alpine", { force: false }), /in use by efef/);
  // A container that this engine is removing does not count as a user.
  mkdirSync(join(host.root, "data/containers", "ef".repeat(32)));
  assert.notEqual((await images.prune(all)).ImagesDeleted, null);
});
