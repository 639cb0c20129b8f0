/** What it costs when all nodes join a network at once, as for a global service. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../src/gossip/types.ts";
import { Cluster } from "../harness.ts";

const NODES = 20;

test("nodes that join a network together sync about once with each other, and all get every entry", async () => {
  await using cluster = new Cluster(1);
  const nodes: Gossip[] = [];
  for (let host = 1; host <= NODES; host++) nodes.push((await cluster.start(host, host > 1 ? [1] : [])).gossip);
  await cluster.pass(5);
  for (const gossip of nodes) await cluster.run(gossip.joinNetwork("ingress"));
  await cluster.pass(5);
  // An exchange is a request and a response.
  const exchanges = () => nodes.reduce((sum, gossip) => sum + Number(gossip.stats().bulkSyncs), 0) / 2;
  const before = exchanges();
  const joins = nodes.map(async (gossip, n) => {
    await gossip.joinNetwork("n");
    for (const table of ["peers", "endpoints"]) gossip.createEntry(table, "n", `key${n}`, Buffer.alloc(100, n));
  });
  await cluster.run(Promise.all(joins));
  await cluster.pass(10);
  for (const gossip of nodes) assert.equal(gossip.entries("endpoints", "n").length, NODES);
  const perPair = (exchanges() - before) / ((NODES * (NODES - 1)) / 2);
  assert.ok(perPair < 1.2, `${perPair} exchanges for each pair`);
});
