/** What a host's networks and gossip retain. */
import assert from "node:assert/strict";
import { Emitter } from "../../../src/base/async.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { AddressPool } from "../../../src/base/net/address-pool.ts";
import type { NodeEvent } from "../../../src/gossip/types.ts";
import { HostLiveness } from "../../../src/network/discovery/liveness.ts";
import { LearnedAddresses } from "../../../src/network/policy/learned.ts";
import { Endpoints } from "../../../src/network/sandboxes/endpoints.ts";
import { NetworkStore } from "../../../src/network/store.ts";
import { Cluster } from "../gossip/harness.ts";
import { type AgingRule, assertRetained, DAY_MS, MINUTE_MS } from "./harness.ts";

/** Every day a service resolves a name with a TTL of two and a half days. A restart begins that time again. */
export const learnedAddresses: AgingRule = ({ clock, dir }) => {
  const store = new NetworkStore(dir, nullLogger);
  const start = () =>
    new LearnedAddresses(
      clock,
      store.learnedAddresses(),
      { tasksOf: () => [], connections: async () => new Set() },
      () => {},
    );
  let learned = start();
  let upDays = 0;
  return {
    close: () => learned.close(),
    restart() {
      store.saveLearnedAddresses(learned.all());
      learned.close();
      [learned, upDays] = [start(), 0];
    },
    async live(day) {
      // The check that was due at the start of the day waits for the list of connections.
      await clock.advanceAsync(0);
      const addresses = [{ address: "192.0.2.1", ttl: (2.5 * DAY_MS) / 1000 }];
      learned.add({ service: String(day), task: "gone", name: "example.org", addresses });
      await clock.advanceAsync(5 * MINUTE_MS);
      assertRetained(
        learned.all().map(({ service }) => Number(service)),
        day,
        2,
        upDays++ > 2 ? 2 : day,
      );
    },
  };
};

/** Addresses are allocated in rotation from a large range, as the managers do. */
export const addressQuarantine: AgingRule = ({ clock }) => {
  const start = () => new AddressPool(0n, 0xffffn);
  let pool = start();
  return {
    restart() {
      pool = start();
    },
    live(day) {
      const [first, second, now] = [BigInt(2 * day), BigInt(2 * day + 1), clock.steady()];
      for (const address of [first, second]) pool.take(address, "task");
      pool.release(first, now);
      pool.release(second, now + MINUTE_MS - 1);
      assert.equal(pool.next(now + MINUTE_MS - 1, first), second + 1n);
      assert.equal(pool.next(now + MINUTE_MS, first), first);
    },
  };
};

/** Two nodes share a new network, delete an entry in it, and leave it. */
export const gossipTombstones: AgingRule = async () => {
  const cluster = new Cluster(1);
  const { clock } = cluster;
  const peer = await cluster.start(1);
  let node = await cluster.start(2, [1]);
  const entries = () => [peer, node].map(({ gossip }) => gossip.stats().entries);
  return {
    clock,
    everyDays: 5,
    close: () => cluster[Symbol.asyncDispose](),
    async restart() {
      await cluster.crash(node);
      node = await cluster.start(2, [1]);
    },
    async live(day) {
      const network = `network${day}`;
      await cluster.until(() => entries().every((count) => count === 0), 60, "the tombstones are reaped");
      for (const { gossip } of [peer, node]) await cluster.run(gossip.joinNetwork(network));
      node.gossip.createEntry("table", network, "key", new Uint8Array(1));
      await cluster.until(() => peer.gossip.entries("table", network).length === 1, 60, "the entry arrives");
      node.gossip.deleteEntry("table", network, "key");
      await cluster.until(() => peer.gossip.entries("table", network).length === 0, 60, "the deletion arrives");
      clock.stall(29 * MINUTE_MS);
      await clock.advanceAsync(1);
      assert.deepEqual(entries(), [1, 1]);
      for (const { gossip, nodeEvents, tableEvents } of [peer, node]) {
        gossip.leaveNetwork(network);
        nodeEvents.length = tableEvents.length = 0;
      }
      await cluster.until(
        () => [peer, node].every(({ gossip }) => gossip.peers(network).length === 0),
        60,
        "both left",
      );
    },
  };
};

/** A host fails every day, and returns under a new name after gossip has forgotten the old one. */
export const failedHosts: AgingRule = () => {
  const address = "192.0.2.1";
  const events = new Emitter<NodeEvent>();
  const gossip = { onNode: (listener: (event: NodeEvent) => void) => events.on(listener), peers: () => [] };
  const start = () => {
    const started = new HostLiveness(() => gossip as never);
    started.attach();
    return started;
  };
  let liveness = start();
  return {
    restart() {
      liveness = start();
    },
    live(day) {
      events.emit({ kind: "join", name: String(day), address });
      assert.notEqual(liveness.isSilent(address), true);
      events.emit({ kind: "failed", name: String(day), address });
      assert.equal(liveness.isSilent(address), true);
    },
  };
};

/** Every day an overlay network gets two endpoints in turn, and is removed. */
export const overlayPorts: AgingRule = () => {
  const start = () => {
    const core = { events: new Emitter<unknown>(), world: { sandboxes: new Map() } };
    return { events: core.events, endpoints: new Endpoints(core as never) };
  };
  let host = start();
  const sandbox = { path: "/netns", endpoints: [], request: {} } as never;
  const request = { name: "task", aliases: [], ipv4: "10.0.0.2" } as never;
  return {
    restart() {
      host = start();
    },
    live(day) {
      const spec = { id: String(day), driver: "overlay", ipam: { config: [{ subnet: "10.0.0.0/24" }] } };
      const port = () => host.endpoints.make(sandbox, { spec } as never, request, "container" as never).outerName;
      assert.deepEqual([port(), port()], ["veth0", "veth1"]);
      host.events.emit({ kind: "destroy", network: spec });
    },
  };
};
