/** The check before a start, and the search before a first pin, on real directories. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { PossibleTwinSchema, StartCheckSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { containerCreate } from "../../../../src/engine/swarm/container.ts";
import { checkPinnedFiles } from "../../../../src/engine/swarm/start-check.ts";
import { eventually } from "../../../support/wait.ts";
import { request, type TestHost, testHost } from "../fakes.ts";

/** The usual temporary directory may be a tmpfs, which the check exempts. */
const ON_DISK = "/var/tmp";

function put(path: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, "row");
}

/** Returns why a task would wait, or else the warning with which it starts. */
async function start({ engine }: TestHost, directory: { source: string; device?: string; checkId?: string }) {
  const verdict = await checkPinnedFiles(
    engine.pinnedDirectories,
    create(StartCheckSchema, { directories: [directory] }),
    [],
  );
  if ("hold" in verdict) return verdict.hold;
  verdict.accept();
  return verdict.warning;
}

async function createVolume({ engine }: TestHost): Promise<string> {
  const { volume } = engine.context.volumes.create({ name: "data" });
  await engine.context.volumes.durable("data");
  return volume.path;
}

for (const layout of ["bind mount", "volume with a device", "volume"]) {
  test(`a ${layout} must be the directory that had the files`, async () => {
    await using host = await testHost({}, ON_DISK);
    const path = layout === "volume" ? await createVolume(host) : join(host.root, "disk");
    const directory = layout === "bind mount" ? { source: path } : { source: "data", device: path };
    put(join(path, "base/rows"));
    assert.equal(await start(host, directory), "");
    assert.deepEqual(readdirSync(path), ["base"]);
    renameSync(path, `${path}.away`);
    await host.restart();
    assert.match(await start(host, directory), /^waiting .* is missing/);
    put(join(path, "lost+found/#12"));
    mkdirSync(join(path, "base"));
    assert.match(await start(host, directory), /^waiting .* another directory, which is empty/);
    renameSync(path, `${path}.other`);
    renameSync(`${path}.away`, path);
    assert.equal(await start(host, directory), "");

    renameSync(path, `${path}.away`);
    put(join(path, "restored"));
    assert.match(await start(host, directory), /^started on other files/);
    assert.equal(await start(host, directory), "");
    rmSync(join(path, "restored"));
    assert.equal(await start(host, directory), "");
  });
}

test("an empty volume never had files, unless its record has seen some", async () => {
  await using host = await testHost({}, ON_DISK);
  const path = await createVolume(host);
  const neverHadFiles = async () => (await host.engine.findVolumes(["data"]))[0]?.neverHadFiles;
  await start(host, { source: "data" });
  assert.equal(await neverHadFiles(), true);
  put(join(path, "rows"));
  assert.equal(await neverHadFiles(), false);
  await start(host, { source: "data" });
  rmSync(join(path, "rows"));
  assert.equal(await neverHadFiles(), false);
});

test("an image's files do not count until they change", async () => {
  await using host = await testHost({}, ON_DISK);
  const { volumes } = host.engine.context;
  put(join(await createVolume(host), "rows"));
  await start(host, { source: "data" });
  await volumes.remove("data", false);
  const path = await createVolume(host);
  put(join(host.root, "image/defaults"));
  await volumes.fill("data", join(host.root, "image"));
  await host.restart();
  const sizes = async () => (await host.engine.findVolumes(["data", "../data"])).map(({ files }) => files?.bytes);
  assert.match(await start(host, { source: "data" }), /which is empty/);
  assert.deepEqual(await sizes(), [undefined]);
  await eventually("a write counts", async () => {
    put(join(path, "defaults"));
    return (await sizes())[0] === 3;
  });
  assert.match(await start(host, { source: "data" }), /^started on other files/);
});

test("a volume is found when its disk arrives after the daemon's start", async () => {
  await using host = await testHost({}, ON_DISK);
  const path = await createVolume(host);
  put(join(path, "rows"));
  await start(host, { source: "data" });
  renameSync(dirname(path), join(host.root, "away"));
  await host.restart();
  assert.match(await start(host, { source: "data" }), /is missing/);
  renameSync(join(host.root, "away"), dirname(path));
  assert.equal(await start(host, { source: "data" }), "");
});

test("a directory on a tmpfs may be lost", async (t) => {
  await using host = await testHost({}, ON_DISK);
  const root = mkdtempSync("/dev/shm/skein-test-");
  t.after(() => rmSync(root, { recursive: true }));
  const source = join(root, "cache");
  put(join(source, "rows"));
  await start(host, { source });
  renameSync(source, `${source}.away`);
  mkdirSync(source);
  assert.equal(await start(host, { source }), "");
});

for (const first of ["bind mount", "volume"]) {
  test(`the record of a ${first} applies when its directory is mounted in another way, until it is reset`, async () => {
    await using host = await testHost({}, ON_DISK);
    const path = join(host.root, "disk");
    const bind = { source: path, checkId: "bind" };
    const volume = { source: "data", device: `${path}/`, checkId: "volume" };
    put(join(path, "rows"));
    await start(host, first === "volume" ? volume : bind);
    renameSync(path, `${path}.away`);
    mkdirSync(path);
    await host.restart();
    const rewritten = first === "volume" ? bind : volume;
    assert.match(await start(host, rewritten), /^waiting .* which is empty/);
    assert.equal(await start(host, { ...rewritten, checkId: "reset" }), "");
  });
}

for (const [before, after] of [
  ["disk", "link"],
  ["link", "disk"],
  ["link", "other-link"],
] as const) {
  test(`the record of a directory follows symbolic links, from ${before} to ${after}`, async () => {
    await using host = await testHost({}, ON_DISK);
    const path = join(host.root, "disk");
    put(join(path, "rows"));
    for (const link of ["link", "other-link"]) symlinkSync(path, join(host.root, link));
    await start(host, { source: join(host.root, before) });
    renameSync(path, `${path}.away`);
    mkdirSync(path);
    await host.restart();
    const rewritten = { source: join(host.root, after) };
    assert.match(await start(host, rewritten), /^waiting .* which is empty/);
    renameSync(`${path}.away`, path);
    assert.equal(await start(host, rewritten), "");
  });
}

async function createTaskContainer({ engine }: TestHost, name: string, mounts: object[]): Promise<void> {
  const Labels = { "com.docker.swarm.service.id": "db", "com.docker.swarm.task.name": name };
  const plain = request({ name, config: { Labels }, host: { Mounts: mounts } });
  await engine.containers.create({ ...plain, task: { attachments: [], files: [] } });
}

test("a mount point is not a file, and empty files do not replace data", async () => {
  await using host = await testHost({}, ON_DISK);
  const path = await createVolume(host);
  put(join(host.root, "settings"));
  await createTaskContainer(host, "db.1.a", [
    { Type: "volume", Source: "data", Target: "/data", VolumeOptions: { NoCopy: true } },
    { Type: "bind", Source: join(host.root, "settings"), Target: "/data/etc/settings" },
  ]);
  const sizes = async () => (await host.engine.findVolumes(["data"])).map(({ files }) => files?.bytes);
  mkdirSync(join(path, "etc"));
  writeFileSync(join(path, "etc/settings"), "");
  assert.deepEqual(await sizes(), [undefined]);
  writeFileSync(join(path, "marker"), "");
  assert.deepEqual(await sizes(), [0]);

  put(join(path, "rows"));
  await start(host, { source: "data" });
  renameSync(path, `${path}.away`);
  mkdirSync(path);
  writeFileSync(join(path, "mount point of a removed container"), "");
  assert.match(await start(host, { source: "data" }), /which is empty/);
});

test("a directory is recognized through a link, a device and a subpath", async () => {
  await using host = await testHost({}, ON_DISK);
  const path = await createVolume(host);
  const link = join(host.root, "link");
  symlinkSync(path, link);
  mkdirSync(join(path, "part"));
  const isSame = (other: { source: string; device?: string }, ownSubpath = "") =>
    host.engine.pinnedDirectories.isSameDirectory(
      create(PossibleTwinSchema, { own: { source: "data" }, other, ownSubpath }),
    );
  assert.ok(await isSame({ source: link }));
  assert.ok(await isSame({ source: "new", device: link }));
  assert.ok(await isSame({ source: `${link}/part` }, "part"));
  assert.ok(!(await isSame({ source: `${link}/part` })));
  assert.ok(!(await isSame({ source: `${link}/missing` }, "absent")));
});

test("docker start and docker restart pass the check, also before the node has reached a manager", async () => {
  await using host = await testHost({}, ON_DISK);
  const source = join(host.root, "disk");
  put(join(source, "rows"));
  host.engine.pinnedDirectories.watch([], [{ id: "db", needsSingleWriter: true }]);
  await start(host, { source });
  await host.restart();
  const { containers, pinnedDirectories } = host.engine;
  for (const name of ["db.1.old", "db.1.new", "db.2.a", "db.3.a"]) {
    await createTaskContainer(host, name, [{ Type: "bind", Source: source, Target: "/data" }]);
  }
  await containers.start("db.1.new");
  await containers.start("db.2.a");
  await assert.rejects(containers.start("db.1.old"), /its container \w+ is running/);
  await assert.rejects(containers.restart("db.1.old"), /its container \w+ is running/);
  pinnedDirectories.watch([], [{ id: "db", needsSingleWriter: false }]);
  await containers.start("db.1.old");

  renameSync(source, `${source}.away`);
  mkdirSync(source);
  await assert.rejects(containers.restart("db.1.new"), /which is empty/);
  assert.equal(containers.state("db.1.new").status, "running");
  await assert.rejects(containers.start("db.3.a"), /which is empty/);
  pinnedDirectories.watch([], []);
  await containers.start("db.3.a");
});

test("docker start fails while a job needs the volume's users stopped", async () => {
  await using host = await testHost({}, ON_DISK);
  const { containers, pinnedDirectories } = host.engine;
  const mounts = (Source: string) => [{ Type: "volume", Source, Target: "/data", VolumeOptions: { NoCopy: true } }];
  const startJob = async (name: string, access: string, volume: string) => {
    const job = create(TaskSchema, { serviceAnnotations: { name, labels: { "skein.volume.access": access } } });
    const task = { attachments: [], files: [] };
    const { Labels } = containerCreate(job, create(ContainerSpecSchema), task).config;
    await containers.create({ ...request({ name, config: { Labels }, host: { Mounts: mounts(volume) } }), task });
    await containers.start(name);
  };
  pinnedDirectories.watch([], [{ id: "db", needsSingleWriter: false }]);
  await createTaskContainer(host, "db.1.a", mounts("data"));
  await startJob("dump", "live", "data");
  await startJob("unrelated", "stopped", "other");
  await startJob("backup", "stopped", "data");
  await assert.rejects(containers.start("db.1.a"), /it is stopped for the job backup/);
  await containers.remove("backup", { force: true, volumes: false });
  await containers.start("db.1.a");
});
