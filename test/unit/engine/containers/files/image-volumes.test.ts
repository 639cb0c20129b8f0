/** An image's VOLUME below a pinned volume. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { mountStatus, pinnedTargets } from "../../../../../src/engine/swarm/task-mounts.ts";
import { request, type TestHost, testHost } from "../../fakes.ts";

const named = { Type: "volume", Source: "data", Target: "/db" };

/** Returns the paths of the container's anonymous volumes. Without `pinned`, it is a standalone container. */
async function anonymousIn({ engine }: TestHost, volumes: string[], Mounts: object[], pinned?: string[]) {
  const config = { Volumes: Object.fromEntries(volumes.map((path) => [path, {}])) };
  const task = pinned && { attachments: [], files: [], pinnedTargets: pinned };
  const { Id } = await engine.containers.create({ ...request({ config, host: { Mounts } }), ...(task && { task }) });
  return engine.context.registry.get(Id).record.mounts.flatMap(({ own, target }) => (own ? target : []));
}

test("only a VOLUME whose innermost mount is pinned loses its anonymous volume", async () => {
  await using host = await testHost();
  const paths = ["/db/data/", "/db/data/wal", "/db/tmp/cache", "/db2", "/other/data"];
  const others = [
    { Type: "tmpfs", Target: "/db/tmp" },
    { Type: "volume", Target: "/db/scratch" },
    { Type: "volume", Source: "other", Target: "/other" },
  ];
  const expected = ["/db/scratch", "/db/tmp/cache", "/db2", "/other/data"];
  assert.deepEqual(await anonymousIn(host, paths, [named, ...others], ["/db"]), expected);
});

test("the volume holds the files for every later task, but not for a standalone container", async () => {
  await using host = await testHost();
  const anonymous = (pinned?: string[]) => anonymousIn(host, ["/db/data"], [named], pinned);
  assert.deepEqual(await anonymous([]), ["/db/data"]);
  assert.deepEqual(await anonymous(["/db"]), []);
  await host.restart();
  assert.deepEqual([await anonymous([]), await anonymous()], [[], ["/db/data"]]);
  assert.deepEqual(structuredClone(await host.engine.volumes.inspect("data")).Labels, {
    "skein.image.volumes": "/db/data",
  });
});

test("the staging directory of a restore holds them too", async () => {
  await using host = await testHost();
  assert.deepEqual(
    await anonymousIn(host, ["/db/data"], [{ Type: "bind", Source: host.root, Target: "/db" }], ["/db"]),
    [],
  );
});

test("a volume with other files gets the directory and the image's files once", async () => {
  await using host = await testHost();
  const image = join(host.root, "image");
  mkdirSync(join(image, "db/data"), { recursive: true });
  writeFileSync(join(image, "db/data/seed"), "image");
  host.runtime.withLayers = async (_id, work) => work(image);
  const { path } = host.engine.context.volumes.create({ name: "data" }).volume;
  writeFileSync(join(path, "old"), "");
  await anonymousIn(host, ["/db/data", "/db/absent"], [named], ["/db"]);
  assert.deepEqual([readdirSync(path), readdirSync(join(path, "data"))], [["absent", "data", "old"], ["seed"]]);
  writeFileSync(join(path, "data/seed"), "rows");
  await anonymousIn(host, ["/db/data"], [named], ["/db"]);
  assert.equal(readFileSync(join(path, "data/seed"), "utf8"), "rows");
});

test("the managers name the pinned volumes by their declared source, and learn which paths those hold", async () => {
  await using host = await testHost();
  const specOf = (source: string) =>
    create(ContainerSpecSchema, { mounts: [{ type: Mount_Type.VOLUME, source, target: "/db/" }] });
  const spec = { runtime: { case: "container", value: specOf("{{.Service.Name}}") } } as const;
  const task = create(TaskSchema, { spec, pinnedVolumes: ["{{.Service.Name}}"] });
  await anonymousIn(host, ["/db/data"], [named], pinnedTargets(task, specOf("data")));
  const mounts = await host.engine.containers.mounts(host.engine.context.registry.all()[0]?.record.id ?? "");
  const { heldImageVolumes, imageVolumes } = mountStatus(task, specOf("data"), mounts);
  assert.deepEqual([heldImageVolumes, imageVolumes], [["/db/data"], []]);
});
