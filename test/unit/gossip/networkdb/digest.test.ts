/** The periodic sync between Skein nodes sends digests, and entries only if those differ. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { Counters } from "../../../../src/gossip/memberlist/counters.ts";
import { messageType } from "../../../../src/gossip/memberlist/messages.ts";
import { readStream, StreamBudget } from "../../../../src/gossip/memberlist/stream-codec.ts";
import { BulkSyncer } from "../../../../src/gossip/networkdb/bulksync.ts";
import { decodeDb, encodeDb } from "../../../../src/gossip/networkdb/messages.ts";
import { GossipTables } from "../../../../src/gossip/networkdb/tables.ts";
import { random } from "../../../support/random.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { ring, setUp } from "../fake-peer.ts";
import { Cluster, picture } from "../harness.ts";

test("tables have the same digest exactly when they have the same entries, regardless of history", () => {
  const below = random(1);
  const digestOf = new Map<string, number>();
  for (let run = 0; run < 300; run++) {
    const tables = new GossipTables();
    for (let turn = 0; turn < 12; turn++) {
      const owner = `node${below(2)}`;
      const where = { networkId: below(4) === 0 ? "other" : "n", table: `t${below(2)}`, key: `k${below(2)}` };
      const said = { type: below(3) === 0 ? "delete" : "create", ltime: BigInt(1 + below(4)), owner } as const;
      tables.apply({ kind: "table", ...where, ...said, value: new Uint8Array(), residualReap: 10 }, 0);
      if (below(10) === 0) tables.dropOwner(owner);
      if (below(10) === 0) tables.bury(owner, "n", 0n, 0);
      if (below(10) === 0) tables.reap(60_000);
      const state = [...tables.entries("n")]
        .flatMap(({ table, key, entry }) => (entry.deleting ? [] : `${table} ${key} ${entry.owner} ${entry.ltime}`))
        .sort()
        .join();
      assert.equal(tables.digest("n"), digestOf.get(state) ?? tables.digest("n"), state);
      digestOf.set(state, tables.digest("n"));
    }
  }
  assert.ok(digestOf.size > 300);
  assert.equal(new Set(digestOf.values()).size, digestOf.size);
});

test("nodes in sync exchange no entries, and missed entries arrive in the next rounds", async () => {
  await using cluster = new Cluster(1);
  const nodes = [await cluster.start(1), await cluster.start(2, [1]), await cluster.start(3, [1])].map((n) => n.gossip);
  await cluster.pass(3);
  for (const [n, gossip] of nodes.entries()) {
    await cluster.run(gossip.joinNetwork("n"));
    for (const key of ["stays", "goes"]) gossip.createEntry("t", "n", `${key}${n}`, Buffer.from("x"));
  }
  await cluster.pass(10);
  const all = (name: string) => nodes.reduce((sum, gossip) => sum + (gossip.stats()[name] ?? 0), 0);
  const [syncs, agreed] = [all("bulkSyncs"), all("digestsAgreed")];
  await cluster.pass(300);
  assert.ok(all("digestsAgreed") - agreed >= 27);
  assert.equal(all("bulkSyncs") - syncs, all("digestsAgreed") - agreed, "no sync but the digests");

  // Drop only the broadcasts, so that no node has a reason to catch up.
  const [first, , last] = nodes;
  assert.ok(first && last);
  const { network } = cluster;
  const deliver = network.deliver.bind(network);
  network.deliver = (from, to, packet) => {
    if (packet.length < 600) deliver(from, to, packet);
  };
  first.updateEntry("t", "n", "stays0", Buffer.from(Array.from({ length: 800 }, () => 256 * cluster.random())));
  await cluster.until(() => picture(last, "t", "n") === picture(first, "t", "n"), 300);
  assert.ok(all("digestsDiffered") > 0);
});

test("a peer without digest support, such as Docker, gets a full sync", async () => {
  const sent: string[] = [];
  const bulk = new BulkSyncer({
    self: "me",
    clock: new VirtualClock(),
    log: nullLogger,
    counters: new Counters(),
    time: () => 1n,
    collect: () => [],
    digest: () => 7,
    apply: async () => {},
    isKnown: () => true,
    async send(_peer, payload) {
      const sync = decodeDb(payload);
      assert.ok(sync.kind === "bulkSync");
      sent.push(sync.unsolicited ? `requests ${sync.networks}` : `sends ${[...(sync.digests ?? [])]}`);
      bulk.close();
    },
  });
  const payload = encodeDb({ kind: "compound", messages: [] });
  const sync = { kind: "bulkSync", ltime: 1n, unsolicited: false, ownOnly: false, networks: [], payload } as const;
  await bulk.receive({ ...sync, node: "docker" });
  await bulk.receive({ ...sync, node: "ours", digests: new Map() });
  for (const peer of ["docker", "ours"]) await bulk.verify(peer, ["n"]);
  bulk.forget("ours");
  await bulk.verify("ours", ["n"]);
  bulk.reap(() => false);
  await bulk.verify("ours", ["n"]);
  assert.deepEqual(sent, ["requests n", "sends n,7", "sends n,7", "requests n"]);
});

test("a precautionary sync waits while a Docker node may be waiting for a response", async () => {
  const { cluster, alive, network, transport } = await setUp(1);
  await using _ = cluster;
  let requests = 0;
  transport.onStream(async (stream) => {
    const message = await readStream(stream, ring, new StreamBudget(1 << 20));
    if (message[0] === messageType.user) requests++;
    stream.close();
  });
  // The fake peer stays a member by refuting every suspicion.
  const pass = async (from: number, to: number) => {
    for (let tick = from * 4; tick < to * 4; tick++) {
      alive(tick + 1);
      await cluster.pass(0.25);
    }
  };
  await pass(0, 0.25);
  network(3n);
  await pass(0.25, 4);
  assert.equal(requests, 0);
  await pass(4, 8);
  assert.ok(requests > 0);
});
