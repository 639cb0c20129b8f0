/**
 * A node that returns from a partition must learn all entries at about the time when it can first talk to a peer.
 * Otherwise its containers hear of cluster members whose names do not resolve.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Cluster } from "./harness.ts";

/** Returns the seconds from the first contact to complete tables, and those for which the tables were partial. */
async function heal(seed: number, size: number, partitionSeconds: number) {
  await using cluster = new Cluster(seed);
  const nodes = [];
  for (let host = 1; host <= size; host++) nodes.push((await cluster.start(host, [1])).gossip);
  await cluster.pass(3);
  for (const node of nodes) await cluster.run(node.joinNetwork("n"));
  for (const node of nodes) node.createEntry("t", "n", node.address, Buffer.from("x"));
  await cluster.pass(5);
  const isolated = nodes.at(-1) ?? assert.fail();
  const known = () => isolated.entries("t", "n").length;
  cluster.network.partition((from, to) => (from === isolated.address) !== (to === isolated.address));
  await cluster.until(() => known() === 1, 120, "the node is alone");
  await cluster.pass(partitionSeconds + cluster.random());
  cluster.network.partition(undefined);
  await cluster.until(() => isolated.peers().length > 1, 20, "a peer is back");
  const empty = await cluster.until(() => known() > 1, 20, "a peer's entry is back");
  const partial = await cluster.until(() => known() === size, 20, "all entries are back");
  return { total: empty + partial, partial };
}

// After a minute, memberlist has forgotten the dead nodes, and they return as new members.
for (const partitionSeconds of [5, 60]) {
  test(`a node that was alone for ${partitionSeconds} s gets the others' entries together, within a second`, async () => {
    for (let seed = 1; seed <= 12; seed++) {
      const { total, partial } = await heal(seed, 4, partitionSeconds);
      assert.ok(total <= 1 && partial === 0, `seed ${seed}: complete after ${total} s, partial for ${partial} s`);
    }
  });
}
