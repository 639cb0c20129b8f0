/** When a manager restarts its etcd or gives up leadership, and when it must not. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../src/base/log.ts";
import type { Clock } from "../../../../../src/base/time/clock.ts";
import {
  Leadership,
  type LeadershipOptions,
} from "../../../../../src/swarm/manager/membership/leadership/leadership.ts";
import { EtcdWatchdog, type EtcdWatchdogOptions } from "../../../../../src/swarm/store/etcd/watchdog.ts";
import { VirtualClock } from "../../../../support/virtual-clock.ts";

/** Seconds from a failed request to the first restart; undefined if there is none within ten minutes. */
async function restartAfter(
  options: Partial<EtcdWatchdogOptions> & { responded?: boolean; recovers?: boolean; timerDelay?: number },
): Promise<number | undefined> {
  const clock = new VirtualClock();
  const late = {
    steady: () => clock.steady(),
    after: (ms: number, fn: () => void) => clock.after(ms + (options.timerDelay ?? 0), fn),
  } as Clock;
  let restartedAt: number | undefined;
  const watchdog = new EtcdWatchdog({
    pid: () => 1,
    isBusy: () => false,
    isListening: async () => true,
    alone: () => false,
    restart: async () => {
      restartedAt = clock.steady() / 1000;
      watchdog.close();
    },
    clock: late,
    log: nullLogger,
    ...options,
  });
  if (options.responded ?? true) watchdog.responded();
  watchdog.failed();
  if (options.recovers) clock.after(9_000, () => watchdog.responded());
  await clock.advanceAsync(600_000);
  watchdog.close();
  return restartedAt && Math.floor(restartedAt);
}

test("an idle etcd that does not respond is restarted", async () => {
  assert.equal(await restartAfter({}), 10);
  assert.equal(await restartAfter({ responded: false, isListening: async () => false }), 10);
  assert.equal(await restartAfter({ alone: () => true }), 45);
});

test("a busy etcd, and one that waits for a quorum, get five minutes", async () => {
  assert.equal(await restartAfter({ isBusy: () => true }), 300);
  assert.equal(await restartAfter({ responded: false }), 300);
});

test("etcd is not restarted when it recovers, when it is not running, or because timers are late", async () => {
  assert.equal(await restartAfter({ recovers: true }), undefined);
  assert.equal(await restartAfter({ pid: () => undefined }), undefined);
  for (const timerDelay of [600, 3_000, 60_000]) assert.equal(await restartAfter({ timerDelay }), undefined);
});

test("a manager whose member is the Raft leader but that cannot start leading transfers leadership", async () => {
  const clock = new VirtualClock();
  const closing = new AbortController();
  const movedTo: bigint[] = [];
  const members = {
    list: async () => [{ id: 2n, nodeId: "b", learner: false }],
    moveLead: async (id: bigint) => movedTo.push(id),
  };
  const options = { nodeId: "a", members, alone: () => false, closing: closing.signal, clock, log: nullLogger };
  const managerStatus = { reachability: RaftMemberStatus_Reachability.REACHABLE };
  void new Leadership(options as unknown as LeadershipOptions<{ close(): void }>).open({
    backend: { takeLead: async () => 5n },
    leaderWatch: { leading: true, current: { term: 1n } },
    store: {
      reached: () => new Promise(() => {}),
      view: { all: () => [{ id: "b", role: NodeRole.MANAGER, managerStatus }] },
    },
  } as never);
  await clock.advanceAsync(14_000);
  assert.deepEqual(movedTo, []);
  await clock.advanceAsync(2_000);
  assert.deepEqual(movedTo, [2n]);
  closing.abort();
});
