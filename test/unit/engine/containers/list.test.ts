/** The cost of lists: they read each source once and yield to the event loop. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { busybox, request, testHost } from "../fakes.ts";

const none = new Map<string, string[]>();

test("a list reads images and networks once, whatever its length", async () => {
  await using host = await testHost();
  const { engine, runtime, network } = host;
  for (let n = 0; n < 30; n++) await engine.containers.create(request({ name: `c${n}` }));
  const count = { images: 0, networks: 0 };
  const { list, find, finder } = runtime.images;
  runtime.images.list = async () => {
    count.images++;
    return list();
  };
  runtime.images.find = async (name) => {
    count.images++;
    return find(name);
  };
  runtime.images.finder = async () => {
    count.images++;
    return finder();
  };
  const networks = network.list;
  network.list = () => {
    count.networks++;
    return networks();
  };
  const asked = async (job: () => Promise<unknown>) => {
    Object.assign(count, { images: 0, networks: 0 });
    await job();
    return { ...count };
  };
  const containers = (size: boolean) => engine.containers.list({ all: true, size, filters: none });
  assert.deepEqual(await asked(() => containers(false)), { images: 1, networks: 1 });
  assert.deepEqual(await asked(() => containers(true)), { images: 1, networks: 1 });
  assert.deepEqual(await asked(() => engine.system.diskUsage([])), { images: 2, networks: 1 });
  assert.deepEqual(await asked(() => engine.containers.inspect("c3")), { images: 0, networks: 1 });
});

test("an empty volume filter does not find mounts that have no name", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  await containers.create(request({ host: { Binds: ["/tmp:/data"] } }));
  assert.deepEqual(await containers.list({ all: true, size: false, filters: new Map([["volume", [""]]]) }), []);
});

test("building a long list yields to the event loop, even when sizes are cached", async () => {
  await using host = await testHost();
  const { engine } = host;
  for (let n = 0; n < 400; n++) await engine.containers.create(request({ name: `c${n}` }));
  // Each call uses some CPU time and does no I/O.
  host.runtime.writableSize = async () => {
    const end = performance.now() + 1;
    while (performance.now() < end);
    return 42;
  };
  let turns = 0;
  const count = () => {
    turns++;
    next = setImmediate(count);
  };
  let next = setImmediate(count);
  await engine.system.diskUsage(["container"]);
  clearImmediate(next);
  assert.ok(turns >= 5, `${turns} turns`);
});

test("a list shows the image name while it is valid, link names and sizes, and respects the limit", async () => {
  await using host = await testHost();
  const { engine, runtime } = host;
  const { Id: db } = await engine.containers.create(request({ name: "db" }));
  host.clock.advance(1_000);
  await engine.containers.create(request({ name: "app", host: { Links: ["db:store"] } }));
  const list = (options: object = {}) => engine.containers.list({ all: true, size: false, filters: none, ...options });
  assert.deepEqual(
    (await list()).map(({ Names, Image }) => [Names, Image]),
    [
      [["/app"], "alpine"],
      [["/db", "/app/store"], "alpine"],
    ],
  );
  assert.deepEqual(
    (await list({ limit: 1, size: true })).map(({ Names, SizeRw }) => [Names, SizeRw]),
    [[["/app"], 42]],
  );
  runtime.images.finder = async () => () => {
    throw new Error("ambiguous reference");
  };
  assert.deepEqual(
    (await list()).map(({ Image }) => Image),
    [busybox.id, busybox.id],
  );
  await assert.rejects(engine.system.diskUsage(["nosuch"]), /unknown object type: nosuch/);
  assert.equal(engine.containers.resolve("app/store"), db);
});
