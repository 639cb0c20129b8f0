/** What a user has chosen is told from what an engine has assigned, carried over, and compared. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { notFound } from "../../../src/base/errors.ts";
import { readSettings } from "../../../src/daemon/settings.ts";
import { abandonedTasks } from "../../../src/takeover/abandoned-tasks.ts";
import { hostSnapshot, snapshotDifferences } from "../../../src/takeover/comparison.ts";
import { EngineClient } from "../../../src/takeover/engines/client.ts";
import { returnFindings } from "../../../src/takeover/findings.ts";
import { hostConfigOf } from "../../../src/takeover/host/container-record.ts";
import { withFixedAddresses } from "../../../src/takeover/host/fixed-addresses.ts";
import { movedEndpoints } from "../../../src/takeover/host/workloads.ts";
import {
  engineInfo,
  inspectedContainer,
  inspectedNetwork,
  takeInventory,
  workloadLabel,
} from "../../../src/takeover/inventory.ts";

const container = (more: object) => inspectedContainer({ Id: "id", Name: "/web", ...more }, "");
const on = (Networks: object) => ({ NetworkSettings: { Networks } });

test("labels make no container a task, and one that has outlived its task is reported", async (t) => {
  const documents = ["committed", "serving", "ended", "forgotten"].map((Id) => {
    const Labels = { "com.docker.swarm.task.id": Id, "com.docker.swarm.service.name": "web" };
    return { Id, Name: Id, State: { Running: true }, Config: { Labels } };
  });
  const listed = documents.map(({ Id, Config }) => ({ Id, State: "running", ...Config }));
  const responses: Record<string, unknown> = {
    "/info": { Swarm: { ControlAvailable: true, Nodes: 1 } },
    "/volumes": {},
    "/networks": [],
    "/containers/json?all=1": listed,
    '/containers/json?all=1&filters={"is-task":{"true":true}}': listed.slice(1),
    "/tasks/serving": { Status: { State: "running" } },
    "/tasks/ended": { Status: { State: "shutdown" } },
    ...Object.fromEntries(documents.map((one) => [`/containers/${one.Id}/json`, one])),
  };
  const client = new EngineClient("");
  t.mock.method(
    client,
    "call",
    async (_: string, path: string) => responses[decodeURIComponent(path)] ?? Promise.reject(notFound(path)),
  );
  const inventory = await takeInventory(client);
  assert.deepEqual(inventory.containers.map(workloadLabel), ["container committed"]);
  assert.deepEqual(inventory.tasks.map(workloadLabel), Array(3).fill("service web"));
  const reported = (await abandonedTasks(client, inventory)).map(({ object }) => object);
  assert.deepEqual(reported, ["container ended", "container forgotten"]);
});

test("only fixed addresses are requested again", () => {
  const shown = { MacAddress: "assigned", IPAMConfig: { IPv4Address: "10.0.0.2" } };
  const requested = (file: string, record: object) => {
    using root = mkdtempDisposableSync(join(tmpdir(), "skein-takeover-"));
    mkdirSync(join(root.path, "containers/id"), { recursive: true });
    writeFileSync(join(root.path, "containers/id/config.v2.json"), "{}");
    writeFileSync(join(root.path, "containers/id", file), JSON.stringify(record));
    const before = container({ HostConfig: { NetworkMode: "1f" }, ...on({ a: shown, b: shown, c: shown }) });
    const stopped = withFixedAddresses(before, root.path);
    return movedEndpoints({ before, stopped, layer: "", logs: "", vanished: true, newId: "" }).map(
      ([, { MacAddress, IPAMConfig }]) => `${MacAddress}/${IPAMConfig?.IPv4Address ?? ""}`,
    );
  };
  const config = { MacAddress: "main" };
  const dockers = on({ a: { NetworkID: "1f2e" }, b: { DesiredMacAddress: "own" }, c: { IPAMOperational: true } });
  assert.deepEqual(requested("config.v2.json", { Config: config, ...dockers }), ["main/10.0.0.2", "own/10.0.0.2", "/"]);
  const networks = { a: { networkId: "1f2e" }, b: { settings: { MacAddress: "own" } }, c: {} };
  assert.deepEqual(requested("container.json", { config, networks }), ["main/10.0.0.2", "own/10.0.0.2", "/10.0.0.2"]);
});

test("the comparison reports each lost choice, and nothing that an engine assigns", () => {
  const snapshot = (one: object) =>
    hostSnapshot(
      { containers: [container(one)], networks: [inspectedNetwork({ Name: "n", ...one }, "")], volumes: [] },
      ["/d"],
    );
  const host = (HostConfig: object) => ({ HostConfig });
  const bind = (Propagation: string, Source = "/x") => ({
    Mounts: [{ Type: "bind", Source, Destination: "/x", Propagation }],
  });
  const fixed = { FixedMacAddress: "a", IPAMConfig: { IPv4Address: "1" } };
  const cases: [reported: string, before: object, after: object][] = [
    ["MacAddress", on({ n: fixed }), on({ n: { ...fixed, MacAddress: "b" } })],
    ["MacAddress", on({ n: { FixedMacAddress: "a" } }), on({ n: { MacAddress: "a" } })],
    ["IPAddress", on({ overlay: fixed }), on({ overlay: { ...fixed, IPAddress: "2" } })],
    ["", on({ n: { MacAddress: "a", IPAddress: "1" } }), on({ n: { MacAddress: "b", IPAddress: "2" } })],
    ["Runtime", host({ Runtime: "runsc" }), host({ Runtime: "runc" })],
    ["", host({ Runtime: "crun" }), host({ Runtime: "runc" })],
    ["", host({ Privileged: true }), host({ Privileged: true, SecurityOpt: ["label=disable"] })],
    ["MaskedPaths", host({ MaskedPaths: [] }), host({ MaskedPaths: ["/proc/kcore"] })],
    ["ReadonlyPaths", host({ ReadonlyPaths: ["/proc/sys"] }), host({ ReadonlyPaths: [] })],
    ["ContainerIDFile", host({ ContainerIDFile: "/id" }), {}],
    ["MemorySwappiness", host({ MemorySwappiness: 0 }), {}],
    ["Init", host({ Init: false }), {}],
    ["StopTimeout", { Config: { StopTimeout: 0 } }, {}],
    ["Hostname", { Config: { Hostname: "a" }, ...host({ NetworkMode: "host" }) }, host({ NetworkMode: "host" })],
    ["Image", { Config: { Image: "app:1" } }, { Config: { Image: "app:2" } }],
    ["", { Config: { Image: "app:1" } }, { Config: { Image: `sha256:${"0".repeat(64)}` } }],
    ["Propagation", bind("rslave"), bind("rprivate")],
    ["", bind("rslave", "/"), bind("", "/")],
    ["EnableIPv4", { EnableIPv4: false }, {}],
    ["", {}, { EnableIPv4: true }],
    ["enable_icc", { Name: "bridge", Options: { "bridge.enable_icc": "false" } }, { Name: "bridge" }],
  ];
  for (const [reported, before, after] of cases) {
    const found = snapshotDifferences(snapshot(before), snapshot(after));
    assert.equal(found.map((line) => /(\w+) was/.exec(line)?.[1]).join(), reported, JSON.stringify(before));
  }
});

test("the way back needs consent for a MAC address, a runtime or a network that Docker cannot keep", () => {
  const fixed = { FixedMacAddress: "a" };
  const containers = [
    container({ HostConfig: { NetworkMode: "one", Runtime: "runsc" }, ...on({ one: fixed, two: fixed }) }),
  ];
  const networks = [inspectedNetwork({ EnableIPv4: false }, "")];
  const problems = (ServerVersion: string, Runtimes: object) => {
    const info = engineInfo({ ServerVersion, Runtimes, Driver: "overlay2" }, "");
    return returnFindings({ info, containers, tasks: [], others: [], networks, volumes: [] }, info).map(
      ({ problem }) => problem,
    );
  };
  assert.match(
    problems("20.10.24", {}).join("\n"),
    /^.*MAC address on two\n.*no runtime runsc.*\n.*IPv4 addresses too$/,
  );
  assert.deepEqual(problems("28.5.2", { runsc: {} }), []);
});

test("a container keeps its runtime; only a default that Skein lacks is replaced", () => {
  const ociRuntimes = ["crun", "runc"].map((name) => ({ name, path: `/${name}` }));
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-runtime-"));
  writeFileSync(join(dir.path, "skeind.json"), "{}");
  const settings = readSettings(["--config-file", join(dir.path, "skeind.json")], {});
  assert.ok("config" in settings);
  const config = { ...settings.config, ociRuntimes };
  const converted = (Runtime: string, DefaultRuntime: string) =>
    hostConfigOf(container({ HostConfig: { Runtime } }), engineInfo({ DefaultRuntime }, ""), config).Runtime;
  assert.equal(converted("runc", "runc"), "runc");
  assert.equal(converted("io.containerd.runc.v2", "io.containerd.runc.v2"), "runc");
  assert.equal(converted("docker-runc", "docker-runc"), "crun");
  assert.throws(() => converted("runsc", "runc"), /unknown or invalid runtime name: runsc/);
});

test("the comparison reports a lost link, unless its target has been removed", () => {
  const snapshot = (Links: string[]) => {
    const containers = [container({ Name: "/web", HostConfig: { Links } }), container({ Name: "/db" })];
    return hostSnapshot({ containers, networks: [], volumes: [] }, ["/d"]);
  };
  assert.deepEqual(snapshotDifferences(snapshot(["/d:/web/cache", "/db:/web/sql"]), snapshot([])), [
    'container web: HostConfig.Links[0] was "db:sql", and is unset',
  ]);
});

test("the way back needs consent for a umask if Docker is too old for it", () => {
  const verdicts = (ServerVersion: string) => {
    const info = engineInfo({ ServerVersion, Driver: "overlay2" }, "");
    const containers = [container({ HostConfig: { Umask: 0 } })];
    const inventory = { info, containers, tasks: [], others: [], networks: [], volumes: [] };
    return returnFindings(inventory, info).map(({ verdict }) => verdict);
  };
  assert.deepEqual([verdicts("29.7.2"), verdicts("29.10.2")], [["confirm"], []]);
});
