import assert from "node:assert/strict";
import { test } from "node:test";
import { GossipRounds } from "../../../../src/gossip/memberlist/rounds.ts";
import { skeinConfig } from "../../../../src/gossip/memberlist/config.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { Cluster } from "../harness.ts";

test("rounds pause after one that sent nothing, and resume on their old schedule", () => {
  const clock = new VirtualClock();
  const times: number[] = [];
  let queued = 2;
  const rounds = new GossipRounds(clock, 200, () => {
    times.push(clock.now());
    return queued-- > 0;
  });
  rounds.resume();
  rounds.resume();
  clock.advance(5_150);
  rounds.resume();
  clock.advance(1_000);
  rounds.resume();
  rounds.close();
  rounds.resume();
  clock.advance(1_000);
  assert.deepEqual(times, [200, 400, 600, 5_200]);
});

test("rounds that were closed during a pause do not resume", (t) => {
  const clock = new VirtualClock();
  const round = t.mock.fn(() => false);
  const rounds = new GossipRounds(clock, 200, round);
  rounds.close();
  rounds.resume();
  clock.advance(1_000);
  assert.equal(round.mock.callCount(), 0);
});

test("after a pause, gossip alone delivers a network join and an entry within a round", async () => {
  await using cluster = new Cluster(1, { ...skeinConfig, eagerNodes: 0, probeIntervalMs: 3_600_000 });
  const [a, b] = [(await cluster.start(1)).gossip, (await cluster.start(2, [1])).gossip];
  await cluster.pass(5);
  await cluster.run(b.joinNetwork("n"));
  await cluster.until(() => a.peers("n").length === 1, 0.3, "the join arrives");
  await cluster.run(a.joinNetwork("n"));
  await cluster.pass(10);
  a.createEntry("t", "n", "key", Uint8Array.of(1));
  await cluster.until(() => b.entries("t", "n").length === 1, 0.3, "the entry arrives");
});
