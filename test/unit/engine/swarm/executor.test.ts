import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { EncryptionKeySchema } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { containerDefaults } from "../../../../src/engine/defaults.ts";
import { parseGenericResources } from "../../../../src/engine/generic-resources.ts";
import { HostExecutor } from "../../../../src/engine/swarm/executor.ts";
import type { SwarmNetworks } from "../../../../src/engine/swarm/networks.ts";
import type { Engine } from "../../../../src/engine/types.ts";
import { VERSION } from "../../../../src/engine/version.ts";
import { TaskRejected } from "../../../../src/swarm/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { makeTask } from "./host.ts";
import { SCHEMA_VERSION } from "../../../../src/swarm/specs/schema-version.ts";

const none = { secret: () => undefined, config: () => undefined };
const key = (subsystem: string, lamportTime: bigint) =>
  create(EncryptionKeySchema, { subsystem, lamportTime, key: new Uint8Array(16) });

function setup(restoredNetworks: { scope: string }[] = []) {
  const calls: string[] = [];
  let address = "10.0.0.5";
  const engine = {
    network: {
      list: () => [{ scope: "local" }, ...restoredNetworks],
      enforcesPolicy: () => true,
      drivers: () => ["overlay", "bridge", "null"],
      encryption: () => ["esp"],
      wireguard: () => undefined,
      setWireguardHosts: async () => {},
      startCluster: async (cluster: { advertiseAddress: string; dataPathPort: number }) => {
        calls.push(`start ${cluster.advertiseAddress} ${cluster.dataPathPort}`);
      },
      stopCluster: async () => void calls.push("stop"),
      setRemovedNodes: () => {},
      setManagers: (hosts: string[]) => void calls.push(`managers ${hosts.join(",")}`),
      setKeys: async ({ gossip, ipsec }: { gossip: unknown[]; ipsec: unknown[] }) => {
        calls.push(`keys ${gossip.length}+${ipsec.length}`);
      },
    },
    containers: {
      list: async () => [{ Id: "left-over" }],
      remove: async (id: string, { volumes }: { volumes: boolean }) =>
        void calls.push(`remove ${id}${volumes ? " and its volumes" : ""}`),
      leaveSwarm: async () => void calls.push("free the others"),
    },
    defaults: containerDefaults,
    plugins: { volumeDrivers: () => [] },
    pruneExemptions: { set: () => void calls.push("forget the pins") },
    pinnedDirectories: { watch() {} },
    pinnedDisks: { watch() {} },
    retainedLogs: { services: () => [], async removeServices() {} },
    diskPressure: { problem: undefined },
  } as unknown as Engine;
  const networks = {
    configure: async () => void calls.push("configure"),
    clear: () => void calls.push("clear"),
  } as unknown as SwarmNetworks;
  const executor = new HostExecutor({
    engine,
    networks,
    clock: new VirtualClock(),
    log: nullLogger,
    hostname: () => "host-a",
    labels: { zone: "a" },
    genericResources: parseGenericResources(["gpu=GPU-1,gpu=GPU-2", "seat=3"]),
    place: () => ({ bindAddress: address, advertiseAddress: address, dataPathAddress: address }),
  });
  return {
    calls,
    executor,
    move: (to: string) => {
      address = to;
    },
  };
}

test("keys and managers that arrive before the node object are applied once, in order", async () => {
  const { calls, executor } = setup();
  executor.setManagers(["10.0.0.1"]);
  await executor.setNetworkKeys([key("networking:gossip", 1n), key("networking:ipsec", 2n)]);
  assert.deepEqual(calls, [], "cluster networking has not started yet");
  await executor.configure(create(NodeSchema, { VXLANUDPPort: 4790 }));
  assert.deepEqual(calls, ["start 10.0.0.5 4790", "managers 10.0.0.1", "keys 1+1", "configure"]);
  calls.length = 0;
  await executor.configure(create(NodeSchema, { VXLANUDPPort: 4790 }));
  executor.setManagers(["10.0.0.1", "10.0.0.2"]);
  await executor.setNetworkKeys([key("networking:gossip", 3n)]);
  assert.deepEqual(calls, ["configure", "managers 10.0.0.1,10.0.0.2", "keys 1+0"]);
});

test("port 0 is 4789, and a new address does not remove the networks of running tasks", async () => {
  const { calls, executor, move } = setup();
  await executor.configure(create(NodeSchema));
  move("10.0.0.6");
  await executor.configure(create(NodeSchema));
  assert.deepEqual(
    calls.filter((call) => /^(start|stop)/.test(call)),
    ["start 10.0.0.5 4789", "start 10.0.0.6 4789"],
  );
});

test("leaving removes task containers and stops cluster networking, idempotently", async () => {
  const { calls, executor } = setup();
  await executor.left();
  assert.deepEqual(
    calls,
    ["clear", "remove left-over", "free the others"],
    "leftovers of an earlier membership are removed; networking is untouched",
  );
  await executor.configure(create(NodeSchema));
  calls.length = 0;
  await executor.left();
  await executor.left();
  const removed = ["clear", "remove left-over"];
  assert.deepEqual(calls, [...removed, "stop", "free the others", ...removed, "free the others"]);
});

test("leaving removes the restored networks of a daemon that has had no session", async () => {
  const { calls, executor } = setup([{ scope: "swarm" }]);
  await executor.left();
  assert.ok(calls.includes("stop"));
});

test("pinned volumes are spared after leaving, unless the swarm ends with this node", async () => {
  const forgets = async (isManager: boolean, managers: string[]) => {
    const { calls, executor } = setup();
    executor.setManagers(managers);
    await executor.configure(create(NodeSchema, isManager ? { managerStatus: {} } : {}));
    await executor.left();
    return calls.includes("forget the pins");
  };
  assert.equal(await forgets(false, ["10.0.0.1"]), false);
  assert.equal(await forgets(true, ["10.0.0.1", "10.0.0.5"]), false);
  assert.equal(await forgets(true, ["10.0.0.5"]), true);
});

test("the description is the same each time: a change would restart the session", async () => {
  const { executor } = setup();
  const first = await executor.describe();
  assert.deepEqual(await executor.describe(), first);
  assert.equal(first.hostname, "host-a");
  assert.equal(first.engine?.engineVersion, VERSION);
  assert.equal(first.platform?.os, "linux");
  assert.match(first.platform?.architecture ?? "", /^(x86_64|aarch64)$/);
  assert.deepEqual(
    first.engine?.plugins.filter(({ type }) => type !== "Feature").map(({ type, name }) => `${type}/${name}`),
    [
      "Encryption/esp",
      "Log/fluentd",
      "Log/gelf",
      "Log/journald",
      "Log/json-file",
      "Log/local",
      "Log/none",
      "Log/syslog",
      "Manager/skein",
      "Network/bridge",
      "Network/null",
      "Network/overlay",
      `Schema/${SCHEMA_VERSION}`,
      "Volume/local",
    ],
  );
});

test("the node description lists named and discrete generic resources", async () => {
  const { resources } = await setup().executor.describe();
  assert.deepEqual(
    resources?.generic.map(({ resource }) => [resource.value?.kind, resource.value?.value]),
    [
      ["gpu", "GPU-1"],
      ["gpu", "GPU-2"],
      ["seat", 3n],
    ],
  );
  assert.throws(() => parseGenericResources(["gpu"]), /incorrect term gpu, missing '='/);
  assert.throws(() => parseGenericResources(["gpu=a=b"]), /incorrect term gpu=a=b/);
  assert.throws(() => parseGenericResources(["gpu=-1"]), /impossible number of resource gpu: -1/);
  assert.throws(() => parseGenericResources(["gpu=a", "gpu=2"]), /mixed discrete and named resources in .*'gpu=a,2'/);
});

test("tasks that cannot run here are rejected before anything is created", async () => {
  const { executor } = setup();
  const reject = (container: object, pattern: RegExp) =>
    assert.rejects(
      executor.controller(
        makeTask({ spec: { runtime: { case: "container", value: { image: "i", ...container } } } }),
        none,
      ),
      (error: Error) => error instanceof TaskRejected && pattern.test(error.message),
    );
  await reject({ image: "" }, /image required/);
  await reject({ env: ["A={{.Nope}}"] }, /expanding env/);
  await reject({ mounts: [{ type: 1, target: "relative" }] }, /invalid mount target/);
  await assert.rejects(
    executor.controller(makeTask({ spec: { runtime: { case: "generic", value: { kind: "plugin" } } } }), none),
    /unsupported runtime: generic/,
  );
  const controller = await executor.controller(makeTask(), none);
  assert.ok(controller);
});
