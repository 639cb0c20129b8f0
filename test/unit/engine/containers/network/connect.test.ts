import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Emitter } from "../../../../../src/base/async.ts";
import { hexId } from "../../../../../src/base/id.ts";
import { endpointSettings } from "../../../../../src/engine/request-schemas.ts";
import type { NetworkSpec } from "../../../../../src/network/types.ts";
import { request, settle, type TestHost, testHost } from "../../fakes.ts";
import { withoutController } from "../../../../support/privileges.ts";

const settings = (fields: object = {}) => endpointSettings(fields, "");

async function network(host: TestHost, name: string, subnet: string, id = hexId()): Promise<NetworkSpec> {
  const [bridge] = host.network.list();
  assert.ok(bridge);
  return await host.network.create({ ...bridge, id, name, ipam: { ...bridge.ipam, config: [{ subnet }] } });
}

interface Shown {
  readonly NetworkSettings: {
    readonly Networks: Record<string, { Aliases: string[] | null; IPAMConfig: { IPv4Address?: string } | null }>;
  };
  readonly Config: { readonly MacAddress?: string };
  readonly HostConfig: { readonly PidsLimit: number | null };
}
const inspect = async (host: TestHost, ref: string) => (await host.engine.containers.inspect(ref)) as unknown as Shown;

test("reconnecting a stopped container applies the new settings and keeps the others", async () => {
  await using host = await testHost();
  await network(host, "app", "10.1.0.0/24");
  const { containers } = host.engine;
  await containers.create(
    request({ name: "web", host: { NetworkMode: "app" }, networks: { app: { Aliases: ["one"] } } }),
  );
  await containers.connect("web", "app", settings({ IPAMConfig: { IPv4Address: "10.1.0.9" } }));
  const shown = async () => (await inspect(host, "web")).NetworkSettings.Networks.app;
  assert.deepEqual([(await shown())?.Aliases, (await shown())?.IPAMConfig?.IPv4Address], [["one"], "10.1.0.9"]);
  await containers.connect("web", "app", settings({ Aliases: ["two"] }));
  assert.deepEqual([(await shown())?.Aliases, (await shown())?.IPAMConfig?.IPv4Address], [["two"], "10.1.0.9"]);
  await containers.start("web");
  await assert.rejects(
    containers.connect("web", "app", settings()),
    /endpoint with name web already exists in network app/,
  );
});

test("overlapping networks are rejected with both names, whether or not the container is running", async () => {
  await using host = await testHost();
  await network(host, "one", "10.1.0.0/16");
  await network(host, "two", "10.1.5.0/24");
  await network(host, "other", "10.2.0.0/24");
  const { containers } = host.engine;
  await containers.create(request({ name: "web", host: { NetworkMode: "one" } }));
  const refused = /networks one and two at once: both have addresses of 10\.1\.5\.0\/24/;
  await containers.connect("web", "other", settings());
  await assert.rejects(containers.connect("web", "two", settings()), refused);
  await containers.start("web");
  await assert.rejects(containers.connect("web", "two", settings()), refused);
  await assert.rejects(
    containers.create(request({ name: "db", host: { NetworkMode: "one" }, networks: { one: {}, two: {} } })),
    refused,
  );
});

test("after a swarm leave, a container starts without its swarm networks unless the host has rejoined", async () => {
  await using host = await testHost();
  await network(host, "overlay", "10.3.0.0/24", "u1m72i6ia16ekl0000000000a");
  const { containers } = host.engine;
  await containers.create(
    request({ name: "web", host: { NetworkMode: "overlay" }, networks: { overlay: {}, bridge: {} } }),
  );
  await host.network.remove("u1m72i6ia16ekl0000000000a");
  await assert.rejects(containers.start("web"), /network overlay not found/);
  let local: object = { state: "inactive", nodeAddr: "" };
  const node = {
    local: () => local,
    attachNetwork: ({ target }: { target: string }) => Promise.reject(new Error(`asked for ${target}`)),
  };
  host.engine.connectSwarm(node as never, { list: () => [], predefined: () => undefined } as never);
  await containers.leaveSwarm();
  local = { state: "active", nodeAddr: "10.0.0.1" };
  await assert.rejects(containers.start("web"), /asked for overlay/);
  local = { state: "inactive", nodeAddr: "10.0.0.1" };
  await assert.rejects(containers.start("web"), /network overlay not found/);
  local = { state: "inactive", nodeAddr: "" };
  await containers.start("web");
  assert.deepEqual(Object.keys((await inspect(host, "web")).NetworkSettings.Networks), ["bridge"]);
});

test("a start on a swarm network waits for a pending node, and reports why another cannot attach", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const changes = new Emitter<object>();
  let local: object = { state: "pending", error: "" };
  const node = {
    local: () => local,
    onChange: (listener: (event: object) => void) => changes.on(listener),
    attachNetwork: () => Promise.reject(new Error("the managers were asked")),
  };
  host.engine.connectSwarm(node as never, { list: () => [], predefined: () => undefined } as never);
  await containers.create(request({ name: "web", host: { NetworkMode: "overlay" } }));
  const late = assert.rejects(containers.start("web"), { code: "unavailable", message: /not found its managers yet/ });
  await settle();
  await host.clock.advanceAsync(20_000);
  await late;
  for (const [state, error, words] of [
    ["active", "", /the managers were asked/],
    ["locked", "Swarm is encrypted", /Could not attach to network overlay: Swarm is encrypted/],
    ["inactive", "", /network overlay not found/],
  ] as const) {
    local = { state: "inactive", preparing: true };
    const refused = assert.rejects(containers.start("web"), words);
    await settle();
    local = { state, error };
    changes.emit(local);
    await refused;
  }

  await containers.create(request({ name: "stopped" }));
  for (const [state, error, outcome] of [
    ["locked", "Swarm is encrypted", "unavailable"],
    ["inactive", "", "notFound"],
    ["active", "", "connected"],
  ] as const) {
    local = { state: "inactive", preparing: true };
    const ended = containers.connect("stopped", "overlay", settings()).then(
      () => "connected",
      ({ code }) => code,
    );
    await settle();
    local = { state, error };
    changes.emit(local);
    assert.equal(await ended, outcome);
  }
});

test("after a reboot only containers on a swarm's networks wait until the node is restored", async () => {
  await using host = await testHost();
  const { id } = await network(host, "overlay", "10.3.0.0/24");
  for (const name of ["bridge", "overlay"]) {
    const fields = { NetworkMode: name, RestartPolicy: { Name: "always" } };
    await host.engine.containers.create(request({ name: `on-${name}`, host: fields }));
    await host.engine.containers.start(`on-${name}`);
  }
  await host.network.remove(id);
  host.runtime.processes.clear();
  const restored = Promise.withResolvers<void>();
  await host.restart({ swarmRestored: restored.promise });
  const { containers } = host.engine;
  const errorOf = async (name: string) => ((await containers.inspect(name)).State as { Error: string }).Error;
  await host.clock.advanceAsync(1_000);
  assert.deepEqual([containers.state("on-bridge").status, await errorOf("on-overlay")], ["running", ""]);
  restored.resolve();
  await settle();
  assert.equal(await errorOf("on-overlay"), "network overlay not found");
});

test("a stopped container can be disconnected from a deleted network", async () => {
  await using host = await testHost();
  const { id } = await network(host, "app", "10.1.0.0/24");
  const { containers } = host.engine;
  await containers.create(request({ name: "web", host: { NetworkMode: "app" } }));
  await host.network.remove(id);
  await assert.rejects(containers.disconnect("web", "nothing", false), /network nothing not found/);
  await containers.disconnect("web", "app", false);
  await containers.start("web");
});

test("a link's name finds its container", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { Id } = await containers.create(request({ name: "db-1" }));
  await containers.create(request({ name: "app", host: { Links: ["db-1:mysql"] } }));
  assert.equal(containers.resolve("app/mysql"), Id);
  assert.equal(containers.resolve("/app/mysql"), Id);
  assert.throws(() => containers.resolve("app/other"), /No such container: app\/other/);
});

test("on a user-defined network, a link may be an id prefix, but not a short name like db", async () => {
  await using host = await testHost();
  await network(host, "app", "10.1.0.0/24");
  const { containers } = host.engine;
  const make = async (Links: string[] = []) =>
    (await containers.create(request({ host: { NetworkMode: "app" }, networks: { app: { Links } } }))).Id;
  let target = await make();
  while (!/^[a-f]/.test(target)) {
    await containers.remove(target, { force: false, volumes: false });
    target = await make();
  }
  await containers.start(target);
  const asker = await make([`${target.slice(0, 3)}:word`, `${target.slice(0, 6)}:prefix`]);
  await containers.start(asker);
  const { HostsPath } = (await containers.inspect(asker)) as { HostsPath: string };
  assert.deepEqual(readFileSync(HostsPath, "utf8").match(/word|prefix/g), ["prefix"]);
});

test("an update removes the PID limit with 0, and keeps it if the field is absent", {
  skip: withoutController("pids"),
}, async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const sent: (number | undefined)[] = [];
  host.runtime.update = async (_id: string, resources: { pidsLimit?: number }) => void sent.push(resources.pidsLimit);
  await containers.create(request({ name: "web", host: { PidsLimit: 50 } }));
  await containers.start("web");
  await containers.update("web", { CpuShares: 512 });
  assert.equal((await inspect(host, "web")).HostConfig.PidsLimit, 50);
  await containers.update("web", { PidsLimit: 0 });
  assert.equal((await inspect(host, "web")).HostConfig.PidsLimit, 0);
  assert.deepEqual(sent, [50, -1]);
  for (const PidsLimit of [0, -1]) {
    const { Id } = await containers.create(request({ host: { PidsLimit } }));
    assert.equal((await inspect(host, Id)).HostConfig.PidsLimit, null);
  }
});

test("Config.MacAddress is the address that was configured for the primary network", async () => {
  await using host = await testHost();
  await network(host, "app", "10.1.0.0/24");
  const MacAddress = "02:42:ac:11:00:42";
  const shown = async (NetworkMode: string, networks: Record<string, object>) => {
    const { Id } = await host.engine.containers.create(request({ host: { NetworkMode }, networks }));
    await host.engine.containers.start(Id);
    return (await inspect(host, Id)).Config.MacAddress;
  };
  assert.equal(await shown("default", { bridge: { MacAddress } }), MacAddress);
  assert.equal(await shown("app", { app: { MacAddress } }), MacAddress);
  assert.equal(await shown("app", { app: {}, bridge: { MacAddress } }), undefined);
});
