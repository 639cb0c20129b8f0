/** What API 1.52 to 1.57 add and remove, and that older and unversioned requests keep what they had. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { request as httpRequest, type IncomingMessage, type Server } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { listenUnix } from "../../../src/api/http/listen.ts";
import { createApi } from "../../../src/api/index.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { addressUsage } from "../../../src/engine/networks/address-usage.ts";
import type { NetworkSpec } from "../../../src/network/types.ts";
import { ioRuleWrites } from "../../../src/runtime/io-rules.ts";
import { fakeBuilder, fakeBuildkit, request, type TestHost, testHost } from "../engine/fakes.ts";
import { withoutController } from "../../support/privileges.ts";

let host: TestHost;
let server: Server;
const old = ["/v1.24", "/v1.51", ""];
const current = ["/v1.52", "/v1.53", "/v1.54", "/v1.55", "/v1.56", "/v1.57"];

before(async () => {
  host = await testHost();
  const parts = { engine: host.engine, diagnostics: host.diagnostics, builder: fakeBuilder, buildkit: fakeBuildkit };
  server = createApi({ ...parts, log: nullLogger, interfaces: () => [] });
  await listenUnix(server, join(host.root, "s.sock"));
  const { Id } = await host.engine.containers.create(request({ name: "web", host: { Binds: ["used:/d"] } }));
  await host.engine.containers.start(Id);
  await host.engine.containers.create(request({ name: "idle" }));
});
after(async () => {
  server.closeAllConnections();
  server.close();
  await host[Symbol.asyncDispose]();
});

async function call(path: string, { body, accept = "*/*" }: { body?: object; accept?: string } = {}) {
  const options = { socketPath: join(host.root, "s.sock"), path, method: body ? "POST" : "GET", headers: { accept } };
  const [response] = (await once(httpRequest(options).end(body && JSON.stringify(body)), "response")) as [
    IncomingMessage,
  ];
  return { status: response.statusCode, type: response.headers["content-type"], body: await text(response) };
}
const get = async (path: string, body?: object) => JSON.parse((await call(path, body && { body })).body);

test("a umask is kept, even if it is 0, and one that is out of range is refused", async () => {
  const create = (Umask?: number) => get("/containers/create", { Image: "alpine", HostConfig: { Umask } });
  for (const umask of [undefined, 0, 0o077]) {
    const { Id } = await create(umask);
    assert.equal((await get(`/containers/${Id}/json`)).HostConfig.Umask, umask);
    await host.engine.containers.remove(Id, { force: true, volumes: false, link: false });
  }
  for (const umask of [-1, 0o1000]) assert.match((await create(umask)).message, /invalid umask/);
});

test("inspect loses its deprecated fields only for clients that name 1.52 or later", async () => {
  for (const version of [...old, ...current]) {
    const { NetworkSettings, Config } = await get(`${version}/containers/web/json`);
    const image = await get(`${version}/images/alpine/json`);
    const deprecated = [
      "IPAddress" in NetworkSettings,
      "OnBuild" in Config,
      "Parent" in image,
      "Volumes" in image.Config,
    ];
    assert.deepEqual(deprecated, Array(4).fill(old.includes(version)), version);
    assert.deepEqual([Object.keys(NetworkSettings.Networks), image.Config.Labels], [["bridge"], { from: "image" }]);
  }
  assert.equal((await call("/v1.58/version")).status, 400);
});

test("events: legacy fields and content types", async () => {
  host.clock.advance(2000);
  const events = (version: string, accept?: string) =>
    call(`${version}/events?since=1&until=1700000001&filters={"event":["start"]}`, accept ? { accept } : {});
  for (const version of [...old, ...current]) {
    const { type, body } = await events(version);
    const { status, from, Action } = JSON.parse(body);
    const expected = old.includes(version)
      ? ["application/json", "start", "alpine"]
      : ["application/jsonl", undefined, undefined];
    assert.deepEqual([type, status, from, Action], [...expected, "start"], version);
  }
  const sequence = await events("/v1.55", "application/x-ndjson;q=0.5, application/json-seq");
  assert.deepEqual(
    [sequence.type, sequence.body.at(0), sequence.body.slice(-2)],
    ["application/json-seq", "\x1e", "}\n"],
  );
  assert.equal((await events("/v1.52", "application/json-seq;q=0, application/x-ndjson")).type, "application/x-ndjson");
});

test("containers are filtered by annotation, and images count their containers from 1.51 on", async () => {
  const { Id } = await host.engine.containers.create(request({ host: { Annotations: { tier: "db" } } }));
  const matching = async (value: string) =>
    (await get(`/v1.56/containers/json?all=1&filters={"annotation":["${value}"]}`)).map(
      (found: { Id: string }) => found.Id,
    );
  assert.deepEqual(await Promise.all(["tier", "tier=db", "tier=web", "other"].map(matching)), [[Id], [Id], [], []]);
  const counted = async (version: string) => (await get(`${version}/images/json`))[0].Containers;
  assert.deepEqual([await counted("/v1.51"), await counted("/v1.50")], [3, -1]);
  await host.engine.containers.remove(Id, { force: true, volumes: false, link: false });
});

test("a die event announces a restart, by the policy or on request, and no stop", async () => {
  const { containers } = host.engine;
  const { Id } = await containers.create(request({ host: { RestartPolicy: { Name: "always" } } }));
  await containers.start(Id);
  await containers.restart(Id, {});
  await containers.stop(Id, {});
  await containers.start(Id);
  const { exit } = containers.wait(Id, "next-exit", AbortSignal.any([]));
  host.runtime.processes.get(Id)?.end(1);
  await exit;
  await containers.remove(Id, { force: true, volumes: false, link: false });
  host.clock.advance(2000);
  const until = Math.floor(host.clock.now() / 1000);
  const { body } = await call(`/events?since=1&until=${until}&filters={"event":["die"],"container":["${Id}"]}`);
  const announced = body
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line).Actor.Attributes.restarting);
  assert.deepEqual(announced, ["true", undefined, "true"]);
});

test("system df has totals by type from 1.52 on, and their items with verbose", async () => {
  const { Mountpoint } = await get("/volumes/create", { Name: "unused" });
  writeFileSync(join(Mountpoint, "file"), "x".repeat(5000));
  assert.equal("VolumeUsage" in (await get("/v1.51/system/df")), false);
  const brief = await get("/v1.52/system/df");
  assert.deepEqual(brief.VolumeUsage, { ActiveCount: 1, TotalCount: 2, Reclaimable: 5000, TotalSize: 5000 });
  assert.deepEqual(
    [brief.ContainerUsage.ActiveCount, brief.ContainerUsage.TotalCount, brief.Volumes.length],
    [1, 2, 2],
  );
  assert.deepEqual([brief.ImageUsage.ActiveCount, brief.ImageUsage.TotalSize], [1, brief.LayersSize]);
  const verbose = await get("/v1.55/system/df?verbose=1&type=container");
  assert.deepEqual(Object.keys(verbose), ["ContainerUsage"]);
  assert.deepEqual(verbose.ContainerUsage.Items.map(({ Names }: { Names: string[] }) => Names[0]).sort(), [
    "/idle",
    "/web",
  ]);
});

test("health in lists, the OS in stats, and parameters that conflict", async () => {
  assert.deepEqual((await get("/v1.52/containers/json"))[0].Health, { Status: "none", FailingStreak: 0 });
  assert.equal((await get("/v1.52/containers/idle/stats?stream=0&one-shot=1")).os_type, "linux");
  const two = "platform=linux/amd64&platform=linux/arm64";
  assert.match((await get(`/v1.51/images/alpine/get?${two}`)).message, /use API version 1\.52 or later/);
  assert.match((await get(`/v1.55/images/alpine/attestations?${two}`)).message, /only one platform/);
  assert.match((await get("/v1.54/images/json?identity=1")).message, /identity requires manifests=1/);
  assert.deepEqual(await get("/v1.55/images/alpine/attestations"), []);
  assert.equal((await call("/v1.55/images/nosuch/attestations")).status, 404);
});

test("per-device I/O limits: null keeps them, and [] removes them from 1.55 on", {
  skip: withoutController("io"),
}, async () => {
  const rule = [{ Path: "/dev/null", Rate: 1000 }];
  const update = async (version: string, BlkioDeviceReadBps: unknown) => {
    await get(`${version}/containers/web/update`, { BlkioDeviceReadBps });
    return (await get("/containers/web/json")).HostConfig.BlkioDeviceReadBps;
  };
  assert.deepEqual(await update("/v1.55", rule), rule);
  assert.deepEqual(await update("/v1.55", null), rule);
  assert.deepEqual(await update("/v1.54", []), rule);
  assert.equal(await update("/v1.55", []), null);
});

test("only the I/O rules that change are written to the cgroup, in both versions", () => {
  const [a, b] = [
    { path: "/dev/null", value: 5 },
    { path: "/dev/zero", value: 7 },
  ];
  const before = { throttle: { readBps: [a, b], writeIops: [a] }, blkioWeightDevices: [a] };
  const after = { throttle: { readBps: [{ ...b, value: 9 }], writeIops: [a] } };
  assert.deepEqual(ioRuleWrites(before, after, true), [
    ["io.max", "1:3 rbps=max"],
    ["io.max", "1:5 rbps=9"],
    ["io.bfq.weight", "1:3 default"],
  ]);
  assert.deepEqual(ioRuleWrites(before, after, false).slice(0, 2), [
    ["blkio.throttle.read_bps_device", "1:3 0"],
    ["blkio.throttle.read_bps_device", "1:5 9"],
  ]);
});

test("address usage counts reserved addresses once, and free ones within the range", () => {
  const config = [
    { subnet: "10.1.0.0/24", ipRange: "10.1.0.128/25", gateway: "10.1.0.1", auxAddresses: { nas: "10.1.0.130" } },
    { subnet: "fd00::/64", gateway: "fd00::1" },
  ];
  const spec = { driver: "bridge", ipam: { config } } as unknown as NetworkSpec;
  assert.deepEqual(addressUsage(spec, ["10.1.0.129/24", "10.1.0.129/24", "10.1.0.5/24", "", "fd00::2/64"]), {
    IPAM: {
      Subnets: {
        "10.1.0.0/24": { IPsInUse: 6, DynamicIPsAvailable: 125 },
        "fd00::/64": { IPsInUse: 3, DynamicIPsAvailable: 2 ** 64 - 2048 },
      },
    },
  });
});
