/** When the drift poll recreates a deleted DOCKER-USER. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Core } from "../../../../src/network/core.ts";
import { Drift, DRIFT_POLL_INTERVAL_MS } from "../../../../src/network/maintenance/drift.ts";
import { UserChainDelay } from "../../../../src/network/reconcile/user-chain-delay.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** Returns the times of the first repair and of the chain's creation. The first change deletes the chain. */
async function repairTimes(changesAt: readonly number[], reloadsUntil = 0) {
  const clock = new VirtualClock();
  const userChainDelay = new UserChainDelay(clock);
  const times: { repaired?: number; created?: number } = {};
  let now = 0;
  let changes = 0;
  const pollChanges = () => {
    const before = changes;
    changes = changesAt.filter((at) => at <= now).length;
    return { routing: false, tables: changes > before };
  };
  const host = { key: "host", userChainDelay, pollChanges };
  const core = { clock, namespaces: { toPoll: () => [host], find: () => host } } as unknown as Core;
  const drift = new Drift(core, async () => {
    times.repaired ??= now;
    const activity = { changes, isReloading: now < reloadsUntil, isStarting: false };
    if (userChainDelay.due([{ family: "ip" }], activity).length > 0) times.created ??= now;
  });
  for (; now < 60_000; now += DRIFT_POLL_INTERVAL_MS) {
    await drift.look();
    await clock.advance(DRIFT_POLL_INTERVAL_MS);
  }
  return times;
}

test("tables are repaired at the next poll, and the chain returns within two seconds of the last change", async () => {
  assert.deepEqual(await repairTimes([1]), { repaired: 500, created: 1_500 });
  assert.deepEqual(await repairTimes([1, 501]), { repaired: 500, created: 2_000 });
  assert.deepEqual(await repairTimes([1, 900, 1_800, 2_700]), { repaired: 500, created: 4_000 });
});

test("the chain waits for a reload that pauses, but not indefinitely", async () => {
  assert.equal((await repairTimes([1], 5_000)).created, 5_000);
  assert.equal((await repairTimes([1], Number.POSITIVE_INFINITY)).created, 30_500);
  assert.equal((await repairTimes(Array.from({ length: 200 }, (_, index) => index * 300))).created, 30_000);
});

for (const other of [{ family: "ip6" }, { family: "ip", isLegacy: true }] as const) {
  test(`the limit of the wait for ${JSON.stringify(other)} does not create a chain that a reload has just deleted`, async () => {
    const clock = new VirtualClock();
    const delay = new UserChainDelay(clock);
    const own = { family: "ip" } as const;
    const reloading = (changes: number) => ({ changes, isReloading: true, isStarting: false });
    assert.deepEqual(delay.due([own, other], reloading(1)), []);
    await clock.advance(1_000);
    // The firewall has created only the chain of its configuration.
    assert.deepEqual(delay.due([other], reloading(2)), []);
    await clock.advance(29_000);
    assert.deepEqual(delay.due([own, other], reloading(3)), [other]);
    await clock.advance(30_000);
    assert.deepEqual(delay.due([own], reloading(4)), [own]);
    assert.equal(delay.isWaiting, false);
  });
}
