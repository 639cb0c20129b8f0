/** Binds of Docker's data directory, which a temporary directory stands in for. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { volumeCreate } from "../../../../../src/engine/request-schemas.ts";
import { request, testHost } from "../../fakes.ts";

async function hostWith(files: readonly string[] = []) {
  const host = await testHost();
  const docker = join(host.root, "docker");
  for (const file of files) {
    mkdirSync(dirname(join(docker, `${file}x`)), { recursive: true });
    if (!file.endsWith("/")) writeFileSync(join(docker, file), "");
  }
  await host.restart({ dockerRoot: docker });
  await host.engine.volumes.create(volumeCreate({ Name: "db" }, ""));
  const short = (path: unknown) => String(path).replace(docker, "DOCKER").replace(join(host.root, "data"), "SKEIN");
  /** The mounts of a new container, as "source target access". */
  const mounts = async (config: object) => {
    const { Id } = await host.engine.containers.create(request({ host: config }));
    const { Mounts } = await host.engine.containers.inspect(Id);
    return (Mounts as Record<string, unknown>[])
      .filter(({ Type }) => Type === "bind")
      .map(({ Source, Destination, RW }) => `${short(Source)} ${short(Destination)} ${RW ? "rw" : "ro"}`);
  };
  const bind = (source: string, Target: string) =>
    mounts({ Mounts: [{ Type: "bind", Source: docker + source, Target }] });
  return { host, docker, mounts, bind, [Symbol.asyncDispose]: () => host[Symbol.asyncDispose]() };
}

test("without Docker, binds of its volumes and containers get ours, and nothing is created in its place", async () => {
  await using it = await hostWith();
  assert.deepEqual(await it.bind("/volumes", "/v"), ["SKEIN/volumes /v rw"]);
  assert.deepEqual(await it.bind("//volumes/db/_data/", "/v"), ["SKEIN/volumes/db/_data /v rw"]);
  assert.deepEqual(await it.mounts({ Binds: [`${it.docker}/containers/:/logs:ro`] }), ["SKEIN/containers /logs ro"]);
  assert.deepEqual(await it.mounts({ Binds: [`${it.docker}/volumes/new/x:/x`] }), ["SKEIN/volumes/new/x /x rw"]);
  await assert.rejects(it.bind("/volumes/nosuch/_data", "/v"), /bind source path does not exist/);
  await assert.rejects(it.bind("/volumes/../swarm", "/v"), /bind source path does not exist/);
  await assert.rejects(it.bind("/volumes-2", "/v"), /bind source path does not exist/);
  assert.equal(existsSync(it.docker), false);
});

test("a bind at Docker's own path also makes the paths that the API reports valid", async () => {
  await using it = await hostWith();
  const same = `${it.docker}/volumes:${it.docker}/volumes`;
  assert.deepEqual(await it.mounts({ Binds: [same] }), [
    "SKEIN/volumes DOCKER/volumes rw",
    "SKEIN/volumes SKEIN/volumes rw",
  ]);
  const data = join(it.host.root, "data");
  assert.deepEqual(await it.mounts({ Binds: [same, `${data}:${data}:ro`] }), [
    "SKEIN/volumes DOCKER/volumes rw",
    "SKEIN SKEIN ro",
  ]);
});

test("the whole directory shows volumes and containers only, read-only", async () => {
  await using it = await hostWith();
  const expected = ["SKEIN/volumes /d/volumes ro", "SKEIN/containers /d/containers ro"];
  assert.deepEqual(await it.bind("/", "/d"), expected);
  assert.deepEqual(await it.mounts({ Binds: [`${it.docker}:/d`] }), expected);
  assert.equal(existsSync(it.docker), false);
});

test("empty directories that an earlier bind left do not hide ours", async () => {
  await using it = await hostWith(["containers/", "volumes/"]);
  assert.deepEqual(await it.bind("/containers", "/c"), ["SKEIN/containers /c rw"]);
  assert.equal((await it.bind("", "/d")).length, 2);
});

test("a bind gets Docker's directory if it has data", async () => {
  await using docker = await hostWith(["engine-id", "containers/", "volumes/theirs/_data/file"]);
  assert.deepEqual(await docker.bind("", "/d"), ["DOCKER /d rw"]);
  assert.deepEqual(await docker.bind("/containers", "/c"), ["DOCKER/containers /c rw"]);
  assert.deepEqual(await docker.bind("/volumes/theirs/_data", "/v"), ["DOCKER/volumes/theirs/_data /v rw"]);
  assert.deepEqual(await docker.bind("/volumes/db/_data", "/v"), ["SKEIN/volumes/db/_data /v rw"]);
  await using earlier = await hostWith(["volumes/db/_data/rows"]);
  assert.deepEqual(await earlier.bind("/volumes/db/_data", "/v"), ["DOCKER/volumes/db/_data /v rw"]);
});

test("collectors find a container's name and labels next to its log, also after a rename or an upgrade", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web", config: { Labels: { team: "a" } } }));
  const path = join(host.root, "data/containers", Id, "config.v2.json");
  const read = () => JSON.parse(readFileSync(path, "utf8"));
  const { ID, Name, Config, LogPath } = read();
  assert.deepEqual([ID, Name, Config.Image, Config.Labels], [Id, "/web", "alpine", { from: "image", team: "a" }]);
  assert.equal(LogPath, join(dirname(path), `${Id}-json.log`));
  await host.engine.containers.rename(Id, "shop");
  assert.equal(read().Name, "/shop");
  rmSync(path);
  await host.restart();
  assert.equal(read().Name, "/shop");
});
