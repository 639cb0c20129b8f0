import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import type { Gossip, NodeEvent } from "../../../../src/gossip/types.ts";
import { Acknowledgements, type BackendState } from "../../../../src/network/discovery/acknowledgements.ts";
import { busyConnections, closedPorts } from "../../../../src/network/sandboxes/connections.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** Nodes that deliver each other's messages, unless a message is dropped. */
class Cluster {
  readonly clock = new VirtualClock();
  readonly nodes = new Map<string, Node>();
  lost = (_from: string, _to: string): boolean => false;

  add(name: string): Node {
    const node = new Node(this, name);
    this.nodes.set(name, node);
    return node;
  }
}

class Node {
  readonly standing = new Map<string, BackendState>();
  readonly acknowledgements: Acknowledgements;
  sent = 0;
  onNode: (event: NodeEvent) => void = () => {};
  hear: (payload: Uint8Array, peer: string) => void = () => {};

  constructor(cluster: Cluster, name: string) {
    const gossip = {
      name,
      peers: () => [...cluster.nodes.keys()].map((peer) => ({ name: peer, address: "" })),
      send: (to: string, payload: Uint8Array) => {
        this.sent++;
        if (!cluster.lost(name, to)) queueMicrotask(() => cluster.nodes.get(to)?.hear(payload, name));
      },
      onMessage: (listener: typeof this.hear) => {
        this.hear = listener;
        return () => {};
      },
      onNode: (listener: typeof this.onNode) => {
        this.onNode = listener;
        return () => {};
      },
    } as unknown as Gossip;
    this.acknowledgements = new Acknowledgements({
      clock: cluster.clock,
      log: nullLogger,
      gossip: () => gossip,
      isOurs: (peer) => !peer.startsWith("docker"),
      standing: (_network, endpoint) => this.standing.get(endpoint) ?? "withdrawn",
    });
    this.acknowledgements.attach();
  }
}

async function outcome(cluster: Cluster, promise: Promise<string[]>) {
  let result: string[] | undefined;
  const began = cluster.clock.now();
  promise.then((silent) => {
    result = silent;
  });
  for (let waited = 0; waited < 5_000 && !result; waited += 10) await cluster.clock.advanceAsync(10);
  return { silent: result, ms: cluster.clock.now() - began };
}

test("a node acknowledges as soon as its tables reflect the state", async () => {
  const cluster = new Cluster();
  const a = cluster.add("a");
  const b = cluster.add("b");
  cluster.add("c").standing.set("ep", "serving");
  const pending = a.acknowledgements.acknowledged("net", "ep", "serving");
  await cluster.clock.advanceAsync(50);
  b.standing.set("ep", "serving");
  b.acknowledgements.applied("other");
  b.acknowledgements.applied("net");
  const { silent, ms } = await outcome(cluster, pending);
  assert.deepEqual(silent, []);
  assert.ok(ms <= 10, `${ms}`);
  assert.ok(a.sent <= 3, "a node that has acknowledged is not queried again");
});

test("an endpoint that is removed before the others know it is not awaited, and no node counts as late", async () => {
  const cluster = new Cluster();
  const a = cluster.add("a");
  cluster.add("b");
  const end = cluster.clock.now() + 50;
  const pending = a.acknowledgements.acknowledged("net", "ep", "serving", undefined, () => cluster.clock.now() >= end);
  assert.deepEqual(await outcome(cluster, pending), { silent: [], ms: 100 });
});

test("lost messages are retried; an unresponsive node is awaited for two seconds", async () => {
  const cluster = new Cluster();
  const a = cluster.add("a");
  cluster.add("b");
  let words = 0;
  cluster.lost = () => ++words <= 3;
  assert.ok((await outcome(cluster, a.acknowledgements.acknowledged("net", "ep", "withdrawn"))).ms <= 310);
  cluster.lost = (_from, to) => to === "b";
  const late = await outcome(cluster, a.acknowledgements.acknowledged("net", "ep", "withdrawn"));
  assert.deepEqual(late.silent, ["b"]);
  assert.ok(late.ms >= 2_000 && late.ms <= 2_020);
});

test("departed and suspected nodes are not awaited; Docker nodes get a fixed delay", async () => {
  const cluster = new Cluster();
  const a = cluster.add("a");
  cluster.add("b");
  cluster.lost = (_from, to) => to === "b";
  const pending = a.acknowledgements.acknowledged("net", "ep", "withdrawn");
  await cluster.clock.advanceAsync(300);
  a.onNode({ kind: "suspect", name: "b", address: "" });
  assert.ok((await outcome(cluster, pending)).ms <= 110);
  cluster.add("docker1");
  const { silent, ms } = await outcome(cluster, a.acknowledgements.acknowledged("net", "ep", "withdrawn"));
  assert.deepEqual(silent, []);
  assert.equal(ms, 1_000);
  assert.equal((await outcome(cluster, a.acknowledgements.acknowledged("net", "ep", "serving"))).ms, 500);
});

test("a single node does not wait", async () => {
  const cluster = new Cluster();
  const { ms } = await outcome(cluster, cluster.add("a").acknowledgements.acknowledged("net", "ep", "serving"));
  assert.ok(ms <= 10);
});

test("connections: busy, idle, awaiting a response; non-loopback listeners", () => {
  const moment = { sentMsAgo: 60_000, receivedMsAgo: 60_001, ackedMsAgo: 60_000, segmentsIn: 3, segmentsOut: 3 };
  const quiet = { remote: "10.0.1.9", loopback: false, receiveQueue: 0, sendQueue: 0, ...moment } as const;
  const listener = { ...quiet, state: "listen", localPort: 80 } as const;
  const open = { ...quiet, state: "connected", localPort: 80 } as const;
  const busy = (...connections: Parameters<typeof busyConnections>[0]) => busyConnections([listener, ...connections]);
  assert.equal(busy(open), 0, "kept for later");
  assert.equal(busy({ ...open, receivedMsAgo: 50_000 }), 1, "a response is pending");
  const tie = { ...open, receivedMsAgo: 60_000 };
  assert.equal(busy({ ...tie, segmentsIn: 1, segmentsOut: 0 }), 1, "a request in the tick of the handshake");
  assert.equal(busy(tie), 1, "a request in the tick of the previous response");
  assert.equal(busy({ ...tie, segmentsIn: 1 }), 0, "the only request has its response");
  assert.equal(busy({ ...tie, ackedMsAgo: 59_960 }), 0, "the client acknowledged a response afterwards");
  assert.equal(busy({ ...tie, segmentsIn: 0, segmentsOut: 0 }), 0, "opened in advance");
  assert.equal(busy({ ...open, state: "closing" }), 1, "half-closed");
  assert.equal(busy({ ...open, sentMsAgo: 900 }), 1, "just now");
  assert.equal(busy({ ...open, receiveQueue: 1 }, { ...open, sendQueue: 1 }), 2);
  assert.equal(busy({ ...open, localPort: 43210, sentMsAgo: 1 }), 0, "an outbound connection");
  assert.equal(busy({ ...open, loopback: true, sentMsAgo: 1 }), 0);
  assert.deepEqual(closedPorts([listener], [80, 443]), [443]);
  assert.deepEqual(closedPorts([{ ...listener, loopback: true }], [80]), [80]);
});
