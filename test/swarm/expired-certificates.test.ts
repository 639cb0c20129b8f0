/**
 * Nodes that return after their certificates have expired, with real etcd. The certificates on disk are replaced by ones
 * issued 120 days ago, because etcd's clock cannot be moved.
 */
import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSpecSchema, NodeSpec_Availability, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { nullLogger } from "../../src/base/log.ts";
import {
  createCsr,
  createRootCa,
  type NodeOu,
  type RootCa,
  rootCsr,
  signCsr,
} from "../../src/swarm/ca/certificates.ts";
import { certificatePaths, readCredentials, writeCredentials } from "../../src/swarm/ca/files.ts";
import { signRequest } from "../../src/swarm/ca/possession.ts";
import { anonymousConnection } from "../../src/swarm/ca/transport.ts";
import { createSwarmNode } from "../../src/swarm/node/node.ts";
import type { SwarmNode } from "../../src/swarm/types.ts";
import { eventually } from "../support/wait.ts";
import { FakeExecutor } from "../unit/swarm/agent/support.ts";
import { freePort } from "./support/hostile.ts";

const LONG_AGO = Date.now() - 120 * 86_400_000;
const availability = NodeSpec_Availability.ACTIVE;
const text = (bytes: Uint8Array | undefined) => Buffer.from(bytes ?? []).toString();
const hosts: Host[] = [];

class Host {
  readonly stateDir = mkdtempSync(join(tmpdir(), "skein-expired-"));
  readonly addresses;
  node: SwarmNode;
  id = "";

  constructor(port: number) {
    const addr = `127.0.0.1:${port}`;
    this.addresses = { listenAddr: addr, advertiseAddr: addr, dataPathAddr: "" };
    this.node = this.#create();
    hosts.push(this);
  }

  #create(): SwarmNode {
    return createSwarmNode({ stateDir: this.stateDir, executor: new FakeExecutor(), log: nullLogger });
  }

  async join(manager: Host, joinToken: string): Promise<void> {
    await this.node.join({
      ...this.addresses,
      remoteAddrs: [manager.addresses.advertiseAddr],
      joinToken,
      availability,
    });
    this.id ||= this.node.local().nodeId;
  }

  /** Stops the node, and backdates its certificate. */
  async expire(root: RootCa): Promise<void> {
    const credentials = readCredentials(this.stateDir);
    assert.ok(credentials);
    await this.node[Symbol.asyncDispose]();
    const { cn, o, ou } = credentials.identity;
    const { csrPem } = await rootCsr(credentials);
    const certPem = await signCsr({ root, csrPem, cn, o, ou: ou as NodeOu, now: LONG_AGO });
    writeFileSync(certificatePaths(this.stateDir).cert, certPem);
  }

  /** Stops the node, and leaves it with the certificate of another key, as a crash of an earlier version could. */
  async loseCertificate(root: RootCa): Promise<void> {
    const { cn, o, ou } = readCredentials(this.stateDir)?.identity ?? assert.fail();
    await this.node[Symbol.asyncDispose]();
    const { csrPem } = await createCsr();
    writeFileSync(certificatePaths(this.stateDir).cert, await signCsr({ root, csrPem, cn, o, ou: ou as NodeOu }));
  }

  async start(): Promise<void> {
    this.node = this.#create();
    await this.node.restore();
  }
}

afterEach(async () => {
  for (const { node, stateDir } of hosts.splice(0)) {
    await node[Symbol.asyncDispose]();
    rmSync(stateDir, { recursive: true, force: true });
  }
});

async function newSwarm(autoLock: boolean) {
  const manager = new Host(await freePort());
  manager.id = await manager.node.init({
    ...manager.addresses,
    availability,
    autoLock,
    dataPathPort: 0,
    forceNewCluster: false,
    defaultAddressPool: [],
    subnetSize: 0,
    spec: create(ClusterSpecSchema, { encryptionConfig: { autoLockManagers: autoLock } }),
  });
  const { rootCa } = manager.node.control().cluster();
  assert.ok(rootCa?.joinTokens);
  const tokens = rootCa.joinTokens;
  const add = async (role: "worker" | "manager") => {
    const host = new Host(await freePort());
    await host.join(manager, tokens[role]);
    return host;
  };
  return { manager, add, tokens, root: { certPem: text(rootCa.caCert), keyPem: text(rootCa.caKey) } };
}

const ready = (manager: Host, host: Host) =>
  eventually("the node is ready", async () => {
    if (!host.node.local().isManager && host.node.local().state !== "active") return false;
    try {
      const control = manager.node.control();
      return control.node(host.id)?.status?.state === NodeStatus_State.READY && !host.node.local().mayRejoin;
    } catch {
      return false;
    }
  });

test("the only manager renews its certificate; a worker needs a token, its own key and its node", async () => {
  const { add, manager, root, tokens } = await newSwarm(false);
  const [worker, removed] = [await add("worker"), await add("worker")];
  for (const host of [worker, removed]) await host.expire(root);
  await manager.node.control().removeNode(removed.id, true);
  await manager.expire(root);
  for (const host of hosts) await host.start();
  await ready(manager, manager);
  assert.equal(existsSync(join(manager.stateDir, "renewal")), false);
  assert.equal(worker.node.local().state, "error");

  const wrongToken = tokens.worker.replace(/.$/, (last) => (last === "a" ? "b" : "a"));
  await assert.rejects(worker.join(manager, wrongToken), /A valid join token is necessary/);
  await assert.rejects(removed.join(manager, tokens.manager), /was removed from swarm/);
  const other = await newSwarm(false);
  await assert.rejects(worker.join(other.manager, other.tokens.worker), /already part of a swarm/);

  const channel = anonymousConnection(manager.addresses.advertiseAddr, root.certPem);
  const fresh = await createCsr();
  const csr = Buffer.from(fresh.csrPem);
  const request = { token: tokens.worker, csr, signature: signRequest(csr, fresh.keyPem) };
  const who = { cn: worker.id, o: manager.node.local().clusterId, ou: "swarm-worker" } as const;
  const foreign = await signCsr({ root: await createRootCa(), csrPem: fresh.csrPem, ...who });
  for (const certificate of [readFileSync(certificatePaths(worker.stateDir).cert), Buffer.from(foreign), Buffer.of()]) {
    const readmit = channel.client(Nodes).readmit({ ...request, certificate }, { timeoutMs: 30_000 });
    await assert.rejects(readmit, /not signed by a node of this swarm/);
  }
  channel.close();

  await worker.join(manager, tokens.worker);
  assert.equal(worker.node.local().nodeId, worker.id);
  await ready(manager, worker);
  assert.equal(manager.node.control().node(worker.id)?.role, NodeRole.WORKER);
  assert.equal(manager.node.control().nodes().length, 2);
});

test("three locked managers renew theirs when they are unlocked, and keep the swarm's state", async () => {
  const { add, manager, root } = await newSwarm(true);
  await add("manager");
  await add("manager");
  const secret = (name: string) => create(SecretSpecSchema, { annotations: { name }, data: Buffer.from("x") });
  await manager.node.control().createSecret(secret("before"));
  const key = await manager.node.control().unlockKey();
  await Promise.all(hosts.map((host) => host.expire(root)));
  for (const host of hosts) {
    await host.start();
    assert.equal(host.node.local().state, "locked");
  }
  await Promise.all(hosts.map(({ node }) => node.unlock(key)));
  for (const host of hosts) {
    await ready(manager, host);
    assert.match(readFileSync(certificatePaths(host.stateDir).key, "utf8"), /^-----BEGIN SKEIN LOCKED KEYS/);
  }
  await manager.node.control().createSecret(secret("after"));
  const names = manager.node
    .control()
    .secrets()
    .map(({ spec }) => spec?.annotations?.name);
  assert.deepEqual(names.sort(), ["after", "before"]);
});

test("a manager without the root key needs the manager token, and does not leave by accident", async () => {
  const { add, manager, root, tokens } = await newSwarm(false);
  await add("manager");
  const last = await add("manager");
  await last.expire(root);
  rmSync(join(last.stateDir, "etcd"), { recursive: true });
  await last.start();
  assert.match(last.node.local().error, /^Swarm certificates have expired/);
  await assert.rejects(last.node.leave(false), /participating as a manager/);
  await assert.rejects(last.join(manager, tokens.worker), /requires the manager token/);
  await last.join(manager, tokens.manager);
  await ready(last, last);
  assert.equal(last.node.local().nodeId, last.id);
});

test("a locked manager and a worker recover the certificates of their keys", async () => {
  const { add, manager, root } = await newSwarm(true);
  const worker = await add("worker");
  const key = await manager.node.control().unlockKey();
  const certificates = () => hosts.map(({ stateDir }) => readCredentials(stateDir)?.certPem);
  const before = certificates();
  for (const host of [worker, manager]) await host.loseCertificate(root);
  await worker.start();
  assert.match(worker.node.local().error, /will retry: no reachable manager has it/);
  await manager.start();
  await manager.node.unlock(key);
  await ready(manager, manager);
  await worker.node[Symbol.asyncDispose]();
  await worker.start();
  await ready(manager, worker);
  assert.deepEqual(certificates(), before);
});

test("a manager whose store has no certificate for its key signs a new one", async () => {
  const { manager } = await newSwarm(false);
  await manager.node[Symbol.asyncDispose]();
  writeCredentials(manager.stateDir, { keyPem: (await createCsr()).keyPem });
  await manager.start();
  await ready(manager, manager);
});

test("a manager that cannot start leaves only with --force, and is told what that deletes", async () => {
  const { manager, tokens } = await newSwarm(false);
  const { cert, key } = certificatePaths(manager.stateDir);
  const state = join(manager.stateDir, "state.json");
  for (const damage of [() => writeFileSync(key, "x"), () => rmSync(cert), () => writeFileSync(state, "{")]) {
    await manager.node[Symbol.asyncDispose]();
    damage();
    await manager.start();
    await assert.rejects(manager.join(manager, tokens.manager), /Leaving deletes.*This node reports/);
    await assert.rejects(manager.node.leave(false), /--force.*Leaving deletes/);
    assert.ok(existsSync(join(manager.stateDir, "etcd/data/member")));
  }
  await manager.node.leave(true);
  assert.equal(existsSync(manager.stateDir), false);
});
