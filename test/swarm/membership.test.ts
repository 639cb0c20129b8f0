/** Nodes that are removed, and joins that stall or fail, with real etcd and TLS. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import { clone, create } from "@bufbuild/protobuf";
import { NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import { ClusterSpecSchema, NodeSpec_Availability, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { CAConfigSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { Managers } from "#proto/skein/swarm/managers_pb.js";
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { nullLogger } from "../../src/base/log.ts";
import type { NodeRemoval } from "../../src/base/net/removed-node.ts";
import { type Clock, systemClock } from "../../src/base/time/clock.ts";
import { createCsr } from "../../src/swarm/ca/certificates.ts";
import { unverifiedConnection } from "../../src/swarm/ca/transport.ts";
import { NodeIdentity } from "../../src/swarm/node/identity.ts";
import { createSwarmNode, type SwarmNodeOptions } from "../../src/swarm/node/node.ts";
import { ownManagers } from "../../src/swarm/node/own-manager.ts";
import { chooseEtcd } from "../../src/swarm/store/etcd/version.ts";
import type { SwarmNode } from "../../src/swarm/types.ts";
import { longOnly } from "../support/long-form.ts";
import { eventually } from "../support/wait.ts";
import { FakeExecutor } from "../unit/swarm/agent/support.ts";
import { freePort } from "./support/hostile.ts";

const availability = NodeSpec_Availability.ACTIVE;
const hosts: Host[] = [];

/** Shortens the waits of a node that can get no session. */
const fastClock: Clock = {
  now: systemClock.now,
  steady: () => 10 * systemClock.steady(),
  after: (ms, fn) => systemClock.after(ms / 10, fn),
  every: (ms, fn) => systemClock.every(ms / 10, fn),
};

class Executor extends FakeExecutor {
  removals: readonly NodeRemoval[] = [];
  removedNodes = () => this.removals;
  setRemovedNodes(removals: readonly NodeRemoval[]) {
    this.removals = removals;
  }
}

class Host {
  readonly stateDir = mkdtempSync(join(tmpdir(), "skein-membership-"));
  readonly executor = new Executor();
  readonly port: number;
  readonly addresses;
  node: SwarmNode;

  constructor(port: number, options: Partial<SwarmNodeOptions> = {}) {
    const addr = `127.0.0.1:${port}`;
    this.port = port;
    this.addresses = { listenAddr: addr, advertiseAddr: addr, dataPathAddr: "" };
    this.node = this.create(options);
    hosts.push(this);
  }

  create(options: Partial<SwarmNodeOptions>): SwarmNode {
    return createSwarmNode({ stateDir: this.stateDir, executor: this.executor, log: nullLogger, ...options });
  }

  /** The calls that any task has got. */
  get calls(): string[] {
    return [...this.executor.controllers.values()].flatMap(({ calls }) => calls);
  }
}

afterEach(async () => {
  for (const { node, stateDir } of hosts.splice(0).reverse()) {
    await node[Symbol.asyncDispose]();
    rmSync(stateDir, { recursive: true, force: true });
  }
});

async function newSwarm() {
  const manager = new Host(await freePort());
  await manager.node.init({
    ...manager.addresses,
    availability,
    autoLock: false,
    dataPathPort: 0,
    forceNewCluster: false,
    defaultAddressPool: [],
    subnetSize: 0,
    spec: create(ClusterSpecSchema),
  });
  const control = manager.node.control();
  const tokens = control.cluster().rootCa?.joinTokens ?? assert.fail();
  const addr = manager.addresses.advertiseAddr;
  const admit = (host: Host, role: "worker" | "manager") =>
    host.node.join({ ...host.addresses, remoteAddrs: [addr], joinToken: tokens[role], availability });
  return { addr, admit, control, manager, tokens };
}

async function swarmWithBusyWorker() {
  const swarm = await newSwarm();
  const worker = new Host(await freePort());
  await swarm.admit(worker, "worker");
  await swarm.control.createService(
    create(ServiceSpecSchema, {
      annotations: { name: "web" },
      mode: { case: "global", value: {} },
      task: {
        runtime: { case: "container", value: { image: "x" } },
        placement: { constraints: ["node.role==worker"] },
      },
    }),
  );
  await eventually("the task runs", () =>
    swarm.control.tasks().some(({ status }) => status?.state === TaskState.RUNNING),
  );
  return { ...swarm, worker, workerId: worker.node.local().nodeId };
}

/** Returns the calls that the host's task gets from now until the host has stopped it. */
async function untilStopped(host: Host): Promise<string[]> {
  const [{ calls } = assert.fail()] = host.executor.controllers.values();
  await eventually("the task is stopped", () => calls.includes("close"));
  assert.match(host.node.local().error, /^This node was removed from the swarm/);
  return [...calls, ...host.calls].filter((call) => /^(shutdown|remove)/.test(call));
}

test("a node that is removed during its session stops its tasks and deletes nothing, and the others store its removal", async () => {
  const { control, manager, worker, workerId } = await swarmWithBusyWorker();
  const stopped = untilStopped(worker);
  await control.removeNode(workerId, true);
  assert.deepEqual(await stopped, ["shutdown"]);
  // The manager has the same address.
  assert.partialDeepStrictEqual(manager.executor.removals, [{ nodeId: workerId, addr: "" }]);
});

test("a node that was removed while it was off learns of it after a CA rotation, and nobody else does", async () => {
  const { addr, control, worker, workerId } = await swarmWithBusyWorker();
  await worker.node[Symbol.asyncDispose]();
  await control.removeNode(workerId, true);
  const before = control.cluster();
  const spec = clone(ClusterSpecSchema, before.spec ?? assert.fail());
  spec.caConfig = create(CAConfigSchema, { forceRotate: 1n });
  await control.updateCluster(before.meta?.version?.index ?? 0n, spec, {
    worker: false,
    manager: false,
    unlockKey: false,
  });
  await eventually("the root is replaced", () => control.cluster().rootCa?.caCertHash !== before.rootCa?.caCertHash);

  worker.node = worker.create({ clock: fastClock });
  await worker.node.restore();
  assert.deepEqual(await untilStopped(worker), ["shutdown"]);
  const channel = unverifiedConnection(addr);
  const response = channel.client(Nodes).checkRemoval({ nodeId: workerId, proof: "guess" }, {});
  assert.equal((await response.finally(() => channel.close())).proof, "");
});

test("a node that joined after the restored backup says so, and its remedy makes it a member again", async () => {
  const { admit, manager } = await newSwarm();
  const restored = new Host(manager.port);
  await manager.node[Symbol.asyncDispose]();
  cpSync(manager.stateDir, restored.stateDir, { recursive: true });
  manager.node = manager.create({});
  await manager.node.restore();
  const worker = new Host(await freePort());
  await admit(worker, "worker");
  await manager.node[Symbol.asyncDispose]();
  await restored.node.restore();

  const error = await eventually("the worker reports an error", () => worker.node.local().error || false);
  assert.match(error, /managers do not know this node.*docker swarm leave --force.*docker swarm join-token/);
  await assert.rejects(admit(worker, "worker"), /already part of a swarm.*managers do not know this node/);
  await worker.node.leave(true);
  await admit(worker, "worker");
  assert.deepEqual([worker.node.local().error, restored.node.control().nodes().length], ["", 2]);
});

test("a manager's join that fails leaves no node, and a member cannot withdraw", async () => {
  const { addr, admit, control } = await newSwarm();
  const host = new Host(await freePort());
  await using blocker = createServer().listen(host.port, "127.0.0.1");
  await once(blocker, "listening");
  await assert.rejects(admit(host, "manager"), /address already in use/);
  assert.deepEqual([host.node.local().state, control.nodes().length], ["inactive", 1]);

  await admit(host, "worker");
  const channel = NodeIdentity.read(host.stateDir)?.connect(addr) ?? assert.fail();
  const response = channel.client(Managers).withdraw({}, {});
  await assert.rejects(
    response.finally(() => channel.close()),
    /has completed its join/,
  );
});

test("a manager's join that fails after the client's timeout shows its reason, and continues", async () => {
  const { admit, control } = await newSwarm();
  let skippedMs = 0;
  let isBroken = true;
  const host = new Host(await freePort(), {
    clock: { ...systemClock, steady: () => systemClock.steady() + skippedMs },
    managers: {
      ...ownManagers,
      startManager: (options) => {
        skippedMs = 60_000;
        return isBroken ? Promise.reject(new Error("the disk stalls")) : ownManagers.startManager(options);
      },
    },
  });
  const joined = admit(host, "manager").catch(() => {});
  await eventually("the reason is shown", () => host.node.local().error === "the disk stalls");
  isBroken = false;
  await joined;
  await eventually("it is a manager", () => host.node.local().isManager && host.node.local().state === "active");
  assert.deepEqual([host.node.local().error, control.nodes().length], ["", 2]);
});

test("a manager's join waits for an etcd that needs 17 s to start", longOnly, async (t) => {
  const { admit } = await newSwarm();
  const dir = mkdtempSync(join(tmpdir(), "skein-slow-etcd-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const etcdBinary = join(dir, "slow-etcd");
  const { path } = await chooseEtcd("etcd");
  writeFileSync(etcdBinary, `#!/bin/sh\n[ "$1" = --version ] || sleep 17\nexec ${path} "$@"\n`, { mode: 0o755 });
  const host = new Host(await freePort(), {
    managers: { ...ownManagers, startManager: (options) => ownManagers.startManager({ ...options, etcdBinary }) },
  });
  await admit(host, "manager").catch((error) => assert.match(String(error), /will continue in the background/));
  await eventually("it is a manager", () => host.node.local().isManager && host.node.local().state === "active");
});

test("a signing request that is repeated creates one node", async () => {
  const { addr, control, tokens } = await newSwarm();
  const request = { csr: Buffer.from((await createCsr()).csrPem), token: tokens.worker };
  const channel = unverifiedConnection(addr);
  const responses = Promise.all([1, 2].map(() => channel.client(NodeCA).issueNodeCertificate(request, {})));
  const [first, second] = await responses.finally(() => channel.close());
  assert.deepEqual([first?.nodeId, control.nodes().length], [second?.nodeId, 2]);
});
