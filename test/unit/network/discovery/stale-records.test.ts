import assert from "node:assert/strict";
import { test } from "node:test";
import type { TableEvent } from "../../../../src/gossip/types.ts";
import { HostProbes } from "../../../../src/network/discovery/host-probes.ts";
import { EntryNodes } from "../../../../src/network/discovery/ingress-nodes.ts";
import { encodeEntryNode } from "../../../../src/network/discovery/mesh-record.ts";
import { ENDPOINT_TABLE, encodeEndpoint, encodePeer, PEER_TABLE } from "../../../../src/network/discovery/records.ts";
import { StaleRecords } from "../../../../src/network/discovery/stale-records.ts";
import { NetworkTables } from "../../../../src/network/discovery/tables.ts";
import type { EndpointState } from "../../../../src/network/state.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const endpoint = {
  name: "web",
  aliases: [] as string[],
  ipv4: "10.0.1.5/24",
  mac: "02:42:0a:00:01:05",
} as EndpointState;
const host = "192.0.2.2";
const event = (kind: "create" | "delete", owner = "old"): TableEvent => ({
  kind,
  table: PEER_TABLE,
  networkId: "net",
  key: "endpoint",
  value: encodePeer(endpoint, host),
  owner,
  ownerAddress: host,
  local: false,
});

const named = (kind: "create" | "delete", owner = "old"): TableEvent => ({
  ...event(kind, owner),
  table: ENDPOINT_TABLE,
  value: encodeEndpoint(endpoint, false),
});

/** This node ("self") and what it knows of one endpoint of the node "old" at `host`. */
function setUp() {
  const clock = new VirtualClock();
  const tables = new NetworkTables();
  const entryNodes = new EntryNodes();
  const peers = [{ name: "self", address: "192.0.2.1" }];
  const members = [...peers];
  const syncedNodes = new Set<string>();
  tables.apply(event("create"));
  entryNodes.apply({
    kind: "create",
    networkId: "ingress",
    key: "door",
    owner: "old",
    value: encodeEntryNode({ address: "10.0.0.9", mac: "02:42:0a:00:00:09", returns: true }),
  });
  const kernel = { responds: false };
  const stale = new StaleRecords({
    clock,
    gossip: () => ({
      peers: (networkId) => (networkId === undefined ? peers : members),
      synced: (name) => syncedNodes.has(name),
    }),
    tables: new Map([["net", tables]]),
    entryNodes,
    probes: new HostProbes(clock, async () => kernel.responds),
    changed: () => {},
    closed: () => {},
  });
  /** Returns the milliseconds until the record expires, up to a little over ten minutes. */
  const lasts = () => {
    const began = clock.now();
    while (tables.peers().length > 0 && clock.now() - began < 700_000) clock.advance(100);
    return clock.now() - began;
  };
  return { clock, entryNodes, kernel, stale, lasts, members, peers, tables, syncedNodes };
}

test("a delete is final while the owner's node is present", () => {
  const { stale } = setUp();
  assert.equal(stale.covers(event("delete")), false);
  stale.node({ kind: "replaced", name: "old", address: host });
  assert.equal(stale.covers(event("delete")), true);
  assert.equal(stale.covers(event("create")), false);
  assert.equal(stale.covers(event("delete", "other")), false);
  stale.node({ kind: "join", name: "old", address: host });
  assert.equal(stale.covers(event("delete")), false);
});

test("a dead node's records stay for ten minutes if no probe of its host finishes", () => {
  const { stale, lasts, entryNodes } = setUp();
  stale.node({ kind: "failed", name: "old", address: host });
  assert.equal(stale.covers(event("delete")), true);
  stale.keep(event("delete"));
  const ms = lasts();
  assert.ok(ms >= 600_000 && ms < 601_000, `${ms} ms`);
  assert.equal(entryNodes.byNode().size, 0, "its mesh entry expires with them");
});

test("a host that rejoined under another name counts as synced only after the table exchange", () => {
  const { clock, stale, lasts, members, peers, tables, syncedNodes, entryNodes } = setUp();
  stale.node({ kind: "replaced", name: "old", address: host });
  stale.keep(event("delete"));
  peers.push({ name: "new", address: host });
  members.push({ name: "new", address: host });
  clock.advance(20_000);
  assert.equal(tables.peers().length, 1);
  assert.equal(entryNodes.byNode().size, 1);
  syncedNodes.add("new");
  assert.ok(lasts() <= 300);
});

for (const [kind, name] of [
  ["replaced", "new"],
  ["failed", "new"],
  ["failed", "old"],
] as const) {
  test(`the records of a ${kind} node go when its host leaves under the ${name} name, before it has synced`, () => {
    const { clock, stale, tables, kernel, entryNodes } = setUp();
    kernel.responds = true;
    stale.node({ kind, name: "old", address: host });
    stale.keep(event("delete"));
    stale.node({ kind: "join", name, address: host });
    stale.node({ kind: "left", name: "other", address: "192.0.2.3" });
    assert.equal(tables.peers().length, 1);
    stale.node({ kind: "left", name, address: host });
    assert.equal(tables.peers().length, 0);
    assert.equal(stale.covers(event("delete", name)), false);
    clock.advance(200);
    assert.equal(entryNodes.byNode().size, 0);
  });
}

test("a host that is back after a while has time to join its networks", () => {
  const { clock, stale, lasts, peers, tables } = setUp();
  stale.node({ kind: "failed", name: "old", address: host });
  stale.keep(event("delete"));
  clock.advance(40_000);
  peers.push({ name: "new", address: host });
  clock.advance(4_000);
  assert.equal(tables.peers().length, 1);
  const ms = lasts();
  assert.ok(ms >= 800 && ms <= 1_500, `${ms} ms`);
});

test("cached records time out from the start of gossip: after a minute alone, sooner with other hosts", () => {
  for (const [others, least, most] of [
    [0, 60_000, 60_500],
    [1, 5_000, 5_500],
  ] as const) {
    const { clock, stale, lasts, members, tables } = setUp();
    tables.markStale(PEER_TABLE, "endpoint", "old", clock.now());
    clock.advance(300_000);
    for (let i = 0; i < others; i++) members.push({ name: `other ${i}`, address: `192.0.2.${10 + i}` });
    stale.begin();
    const ms = lasts();
    assert.ok(ms >= least && ms <= most, `${others} others: ${ms} ms`);
  }
});

test("a record that is announced again is no longer stale", () => {
  const { clock, stale, tables } = setUp();
  stale.node({ kind: "replaced", name: "old", address: host });
  stale.keep(event("delete"));
  tables.apply(event("create", "new"));
  clock.advance(700_000);
  assert.equal(tables.peers().length, 1);
});

/** Gossip has declared the node "old" failed. `state`: how many of its tasks get new connections, and how many keep theirs. */
function failed(responds: boolean) {
  const parts = setUp();
  const { stale, tables, kernel } = parts;
  kernel.responds = responds;
  tables.apply(named("create"));
  stale.node({ kind: "failed", name: "old", address: host });
  for (const deletion of [named("delete"), event("delete")]) {
    assert.ok(stale.covers(deletion));
    stale.keep(deletion);
  }
  return {
    ...parts,
    state: () => ({ serving: tables.participants(new Set()).length, running: tables.running().length }),
  };
}

test("a dead host's tasks get no new connections, and are gone after five seconds", async () => {
  const { clock, stale, state, entryNodes, tables } = failed(false);
  assert.deepEqual(state(), { serving: 0, running: 1 });
  await clock.advanceAsync(4_000);
  assert.deepEqual(state(), { serving: 0, running: 1 });
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), { serving: 0, running: 0 });
  assert.equal(entryNodes.byNode().size, 0);
  assert.equal(tables.peers().length, 0, "no route outlasts the names");
  await clock.advanceAsync(5_000);
  assert.ok(stale.isLost("old"), "connections to its tasks are closed without a grace period");
  stale.node({ kind: "join", name: "old", address: host });
  assert.equal(stale.isLost("old"), false);
});

test("a host's earlier outage does not count when only its daemon stops later", async () => {
  const { clock, stale, state, tables, kernel } = failed(false);
  await clock.advanceAsync(40_000);
  kernel.responds = true;
  stale.node({ kind: "join", name: "old", address: host });
  for (const creation of [named("create"), event("create")]) tables.apply(creation);
  stale.node({ kind: "failed", name: "old", address: host });
  for (const deletion of [named("delete"), event("delete")]) stale.keep(deletion);
  await clock.advanceAsync(10_000);
  assert.deepEqual(state(), { serving: 0, running: 1 });
});

test("while a host's kernel responds its tasks keep their connections; a short outage does not count, a death does", async () => {
  const { clock, state, entryNodes, kernel } = failed(true);
  await clock.advanceAsync(660_000);
  kernel.responds = false;
  await clock.advanceAsync(3_000);
  kernel.responds = true;
  await clock.advanceAsync(10_000);
  assert.deepEqual(state(), { serving: 0, running: 1 });
  assert.equal(entryNodes.byNode().size, 1, "clients of its published ports still get their responses");
  kernel.responds = false;
  await clock.advanceAsync(6_000);
  assert.deepEqual(state(), { serving: 0, running: 0 });
});

test("a returning node's tasks serve again when it announces them, and are gone if it does not", async () => {
  for (const name of ["old", "new"]) {
    for (const announces of [true, false]) {
      const { clock, state, stale, tables, peers, members, syncedNodes } = failed(true);
      await clock.advanceAsync(30_000);
      for (const list of [peers, members]) list.push({ name, address: host });
      stale.node({ kind: "join", name, address: host });
      await clock.advanceAsync(1_000);
      assert.deepEqual(state(), { serving: 0, running: 1 });
      if (announces) {
        tables.apply(event("create", name));
        assert.equal(tables.apply(named("create", name)), "endpoints");
      }
      syncedNodes.add(name);
      await clock.advanceAsync(1_000);
      assert.deepEqual(state(), announces ? { serving: 1, running: 1 } : { serving: 0, running: 0 });
    }
  }
});

test("a daemon that starts while another one is down keeps the connections to that host's tasks", async () => {
  const { clock, stale, tables, members, kernel } = setUp();
  kernel.responds = true;
  members.push({ name: "other", address: "192.0.2.10" });
  tables.apply(named("create"), clock.steady());
  tables.markStale(PEER_TABLE, "endpoint", "old", clock.steady());
  stale.begin();
  await clock.advanceAsync(70_000);
  assert.equal(tables.participants(new Set()).length, 0);
  assert.equal(tables.running().length, 1);
});
