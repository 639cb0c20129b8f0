/** Joining, against a manager that is only a certificate authority and a dispatcher, over real TLS on loopback. */
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, it } from "node:test";
import { CA, NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import { Dispatcher } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { IssuanceStatus_State as State } from "#proto/docker/swarmkit/types_pb.js";
import { AsyncQueue } from "../../../../src/base/async.ts";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { addService, Server, ServerCredentials } from "../../../../src/base/grpc/grpc-server.ts";
import { rpcErrorText } from "../../../../src/base/grpc/rpc-error.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { type Clock, systemClock } from "../../../../src/base/time/clock.ts";
import { createCsr, createRootCa, MANAGER_OU, signCsr, WORKER_OU } from "../../../../src/swarm/ca/certificates.ts";
import { createToken } from "../../../../src/swarm/ca/token.ts";
import { createSwarmNode } from "../../../../src/swarm/node/node.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { eventually } from "../../../support/wait.ts";
import { FakeExecutor } from "../agent/support.ts";

const cluster = "clusterclusterclustercluste";
const nodeId = "nodenodenodenodenodenodeno";

/** Faults that a test injects. */
interface Faults {
  /** Respond with another request's certificate first. */
  staleFirst?: boolean;
  /** Do not issue yet. */
  pending?: boolean;
  role?: typeof WORKER_OU | typeof MANAGER_OU;
  /** The node receives its ingress address only when this resolves. */
  address?: Promise<void>;
}

async function startManager(faults: Faults = {}) {
  const root = await createRootCa();
  const token = createToken(root.certPem);
  const own = await createCsr();
  const certPem = await signCsr({ root, csrPem: own.csrPem, cn: "m1", ou: MANAGER_OU, o: cluster });
  const server = new Server();
  let csr: Uint8Array = new Uint8Array();
  let polls = 0;
  let sessions = 0;
  addService(server, CA, {
    getRootCACertificate: () => ({ certificate: Buffer.from(root.certPem) }),
    getUnlockKey: () => ({}),
  });
  addService(server, NodeCA, {
    issueNodeCertificate: (request) => {
      if (request.token !== token) {
        throw new GrpcError(status.INVALID_ARGUMENT, "A valid join token is necessary to join this cluster");
      }
      csr = request.csr;
      return { nodeId };
    },
    nodeCertificateStatus: async () => {
      polls++;
      if (faults.pending) return { status: { state: State.PENDING } };
      const csrPem = Buffer.from(csr).toString();
      const ou = faults.role ?? WORKER_OU;
      const certificate = Buffer.from(await signCsr({ root, csrPem, cn: nodeId, ou, o: cluster }));
      const shown = faults.staleFirst && polls === 1 ? Buffer.from("another request") : csr;
      return { status: { state: State.ISSUED }, certificate: { csr: shown, certificate } };
    },
  });
  const streams: AsyncQueue<never>[] = [];
  const silent = () => {
    const queue = new AsyncQueue<never>();
    streams.push(queue);
    return queue;
  };
  addService(server, Dispatcher, {
    session: async function* () {
      sessions++;
      const managers = [{ peer: { nodeId: "m1", addr }, weight: 10n }];
      if (faults.address) {
        yield { sessionId: "s1", node: { id: nodeId, spec: {} }, managers };
        await faults.address;
      }
      yield {
        sessionId: "s1",
        node: { id: nodeId, spec: {}, attachments: [{ addresses: ["10.0.0.3/24"] }] },
        managers,
      };
      yield* silent();
    },
    heartbeat: () => ({ period: { seconds: 5n } }),
    assignments: silent,
    updateTaskStatus: () => ({}),
    reportDeletedVolumes: () => ({}),
    updateVolumeStatus: () => ({}),
    tasks: silent,
  });
  const pair = { private_key: Buffer.from(own.keyPem), cert_chain: Buffer.from(certPem) };
  const credentials = ServerCredentials.createSsl(Buffer.from(root.certPem), [pair], false);
  const port = await new Promise<number>((resolve, reject) =>
    server.bindAsync("127.0.0.1:0", credentials, (error, bound) => (error ? reject(error) : resolve(bound))),
  );
  const addr = `127.0.0.1:${port}`;
  return { addr, token, polls: () => polls, sessions: () => sessions, close: () => server.forceShutdown() };
}

const closers: (() => Promise<void> | void)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

function startNode(stateDir = mkdtempSync(join(tmpdir(), "skein-node-")), clock: Clock = systemClock) {
  const executor = new FakeExecutor();
  const node = createSwarmNode({ stateDir, executor, clock, log: nullLogger });
  closers.push(async () => {
    await node[Symbol.asyncDispose]();
    rmSync(stateDir, { recursive: true, force: true });
  });
  const joinAt = (addr: string, joinToken: string) =>
    node.join({ listenAddr: "", advertiseAddr: "", dataPathAddr: "", remoteAddrs: [addr], joinToken, availability: 0 });
  return { executor, joinAt, node, stateDir };
}

describe("joining", () => {
  it("gets a certificate, registers, and remembers", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const { joinAt, node, stateDir } = startNode();
    const seen: string[] = [];
    node.onChange((local) => seen.push(local.state));
    await joinAt(manager.addr, manager.token);
    const local = node.local();
    assert.equal(local.state, "active");
    assert.equal(local.nodeId, nodeId);
    assert.equal(local.clusterId, cluster);
    assert.equal(local.nodeAddr, "127.0.0.1");
    assert.deepEqual(local.remoteManagers, [{ nodeId: "m1", addr: manager.addr }]);
    assert.equal(seen[0], "pending");
    assert.equal(seen.at(-1), "active");
    assert.deepEqual(readdirSync(join(stateDir, "certificates")).sort(), [
      "swarm-node.crt",
      "swarm-node.key",
      "swarm-root-ca.crt",
    ]);
    // The token is not stored once it has been used.
    assert.ok(!readFileSync(join(stateDir, "state.json"), "utf8").includes(manager.token));
  });

  it("comes back after a restart without a token", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const first = startNode();
    await first.joinAt(manager.addr, manager.token);
    await first.node[Symbol.asyncDispose]();
    const second = startNode(first.stateDir);
    await second.node.restore();
    assert.equal(second.node.local().state, "active");
    assert.equal(second.node.local().nodeId, nodeId);
    await eventually("a new session", () => manager.sessions() >= 2);
  });

  it("reports a certificate that expired while it was off", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const first = startNode();
    await first.joinAt(manager.addr, manager.token);
    await first.node[Symbol.asyncDispose]();
    const late = startNode(first.stateDir, new VirtualClock(Date.now() + 100 * 24 * 3_600_000));
    await late.node.restore();
    const expired = late.node.local().error;
    assert.match(expired, /^Swarm certificates have expired\. .*docker swarm join-token/);
    assert.doesNotMatch(expired, /leave/);
    assert.equal(late.node.local().state, "error");
    assert.throws(() => late.node.control(), { message: expired });
    // Only `leave` deletes its swarm state.
    await assert.rejects(late.joinAt(manager.addr, manager.token), /managers cannot renew an expired certificate/);
    assert.equal(late.node.local().error, expired);
    await late.node.leave(false);
    assert.equal(late.node.local().state, "inactive");
  });

  it("resumes when the clock that made its certificate look expired is corrected", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const first = startNode();
    await first.joinAt(manager.addr, manager.token);
    await first.node[Symbol.asyncDispose]();
    const clock = new VirtualClock(Date.now() + 100 * 24 * 3_600_000);
    const late = startNode(first.stateDir, clock);
    await late.node.restore();
    assert.equal(late.node.local().state, "error");
    await clock.advanceAsync(60_000);
    assert.equal(late.node.local().state, "error");
    clock.set(-100 * 24 * 3_600_000);
    // Keep advancing the clock: on a busy machine the first attempt may fail.
    await eventually("a new session", async () => {
      await clock.advanceAsync(1_000);
      return manager.sessions() >= 2;
    });
    assert.equal(late.node.local().state, "active");
    assert.equal(late.node.local().nodeId, nodeId);
    assert.equal(late.node.local().error, "");
  });

  it("takes only the certificate of its own request", async () => {
    const manager = await startManager({ staleFirst: true });
    closers.push(manager.close);
    const { joinAt, node } = startNode();
    await joinAt(manager.addr, manager.token);
    assert.equal(manager.polls(), 2);
    assert.equal(node.local().state, "active");
  });

  it("does not trust a manager whose root is not the token's", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const { joinAt, node } = startNode();
    const other = createToken((await createRootCa()).certPem);
    await assert.rejects(joinAt(manager.addr, other), /remote CA does not match fingerprint/);
    assert.equal(node.local().state, "inactive");
  });

  it("returns the manager's refusal and allows another attempt", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const { joinAt } = startNode();
    const wrong = manager.token.replace(/.$/, (last) => (last === "a" ? "b" : "a"));
    await assert.rejects(joinAt(manager.addr, wrong), {
      code: "invalid",
      message: "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster",
    });
    await joinAt(manager.addr, manager.token);
  });

  it("continues in the background after the timeout", async () => {
    const faults: Faults = { pending: true };
    const manager = await startManager(faults);
    closers.push(manager.close);
    const clock = new VirtualClock(Date.now());
    const { joinAt, node, stateDir } = startNode(undefined, clock);
    const passing = setInterval(() => clock.advance(1_000), 5);
    closers.push(() => clearInterval(passing));
    await assert.rejects(joinAt(manager.addr, manager.token), {
      message:
        /^Timeout was reached before node joined\. The attempt to join the swarm will continue in the background/,
    });
    assert.equal(node.local().state, "pending");
    await assert.rejects(joinAt(manager.addr, manager.token), /already part of a swarm/);
    // The token is needed until there is a certificate, also after a restart.
    assert.ok(readFileSync(join(stateDir, "state.json"), "utf8").includes(manager.token));
    faults.pending = false;
    await eventually("the node has joined", () => node.local().state === "active");
  });

  it("can be left while it is under way", async () => {
    const manager = await startManager({ pending: true });
    closers.push(manager.close);
    const { joinAt, node } = startNode();
    const joining = assert.rejects(joinAt(manager.addr, manager.token), /the node is leaving the swarm/);
    await eventually("the node asks for its certificate", () => manager.polls() > 0);
    await node.leave(false);
    assert.equal(node.local().state, "inactive");
    await joining;
  });

  it("does not become a manager where it cannot", async () => {
    const manager = await startManager({ role: MANAGER_OU });
    closers.push(manager.close);
    const { joinAt, node } = startNode();
    await assert.rejects(joinAt(manager.addr, manager.token), { code: "notImplemented" });
    assert.equal(node.local().state, "inactive");
  });

  it("refuses what its state does not allow, with Docker's errors", async () => {
    const manager = await startManager();
    closers.push(manager.close);
    const { joinAt, node, stateDir } = startNode();
    assert.throws(
      () => node.control(),
      /This node is not a swarm manager\. Use "docker swarm init" or "docker swarm join"/,
    );
    await assert.rejects(node.leave(false), { code: "unavailable", message: "This node is not part of a swarm" });
    await joinAt(manager.addr, manager.token);
    await assert.rejects(joinAt(manager.addr, manager.token), {
      code: "unavailable",
      message: /already part of a swarm/,
    });
    assert.throws(() => node.control(), /Worker nodes can't be used to view or modify cluster state/);
    await node.leave(false);
    assert.equal(node.local().state, "inactive");
    assert.throws(() => readdirSync(stateDir));
  });
});

describe("the response to a join", () => {
  /** A registered node with a frozen clock, whose host configuration the test controls. */
  async function registered(faults: Faults = {}) {
    const manager = await startManager(faults);
    closers.push(manager.close);
    const clock = new VirtualClock(Date.now());
    const { executor, joinAt, node } = startNode(undefined, clock);
    const calls = new AsyncQueue<{ addresses: number; end: ReturnType<typeof Promise.withResolvers<void>> }>();
    executor.configure = ({ attachments }) => {
      const end = Promise.withResolvers<void>();
      calls.push({ addresses: attachments.length, end });
      return end.promise;
    };
    const iterator = calls[Symbol.asyncIterator]();
    const nextCall = async () => (await iterator.next()).value;
    let answered = false;
    void joinAt(manager.addr, manager.token).then(() => (answered = true));
    const isAnsweredIn = async (ms: number) => {
      await clock.advanceAsync(ms);
      return answered;
    };
    return { first: await nextCall(), nextCall, isAnsweredIn, node };
  }

  it("comes when the host has its networks", async () => {
    const { first, isAnsweredIn } = await registered();
    assert.equal(await isAnsweredIn(5_000), false);
    first.end.resolve();
    assert.equal(await isAnsweredIn(0), true);
  });

  it("waits for an address on ingress that comes after the registration", async () => {
    const address = Promise.withResolvers<void>();
    const { first, nextCall, isAnsweredIn } = await registered({ address: address.promise });
    first.end.resolve();
    assert.equal(await isAnsweredIn(500), false);
    address.resolve();
    const second = await nextCall();
    assert.deepEqual([first.addresses, second.addresses], [0, 1]);
    assert.equal(await isAnsweredIn(0), false);
    second.end.resolve();
    assert.equal(await isAnsweredIn(0), true);
  });

  it("comes after a second in a swarm without ingress", async () => {
    const { first, isAnsweredIn } = await registered({ address: Promise.withResolvers<void>().promise });
    first.end.resolve();
    assert.equal(await isAnsweredIn(1_000), true);
  });

  it("comes immediately if creating the networks fails, which is then retried", async () => {
    const { first, nextCall, isAnsweredIn, node } = await registered();
    first.end.reject(new Error("no VXLAN here"));
    assert.equal(await isAnsweredIn(0), true);
    assert.equal(node.local().state, "active");
    await isAnsweredIn(500);
    assert.equal((await nextCall()).addresses, 1);
  });

  it("comes after ten seconds if creating the networks hangs", async () => {
    const { isAnsweredIn, node } = await registered();
    assert.equal(await isAnsweredIn(10_000), true);
    assert.equal(node.local().state, "active");
  });
});

describe("the errors for an unreachable manager", () => {
  it("are Docker's", () => {
    const failure = (details: string) => Object.assign(new Error(`14 UNAVAILABLE: ${details}`), { code: 14, details });
    assert.equal(
      rpcErrorText(
        failure("No connection established. Last error: Error: connect ECONNREFUSED 10.0.0.1:2377. Resolution note: "),
      ),
      'rpc error: code = Unavailable desc = connection error: desc = "transport: Error while dialing: dial tcp 10.0.0.1:2377: connect: connection refused"',
    );
    assert.equal(rpcErrorText(failure("try later")), "rpc error: code = Unavailable desc = try later");
    assert.equal(rpcErrorText(new Error("plain")), "plain");
    const canceled = Object.assign(new Error("1 CANCELLED: gone"), { code: status.CANCELLED, details: "gone" });
    assert.equal(rpcErrorText(canceled), "rpc error: code = Canceled desc = gone");
  });
});
