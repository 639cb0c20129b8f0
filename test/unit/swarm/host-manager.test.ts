/** A manager without a port or an etcd process, on virtual time. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { VirtualClock } from "../../../src/base/time/virtual-clock.ts";
import { readCredentials } from "../../../src/swarm/ca/files.ts";
import { bootstrapCluster } from "../../../src/swarm/manager/bootstrap.ts";
import { HostManager } from "../../../src/swarm/manager/host-manager.ts";
import type { StoreMemberOptions } from "../../../src/swarm/manager/store-member.ts";

/** Its etcd never finds a quorum. */
async function restarted(t: TestContext) {
  const stateDir = mkdtempSync(join(tmpdir(), "skein-host-manager-"));
  t.after(() => rmSync(stateDir, { recursive: true }));
  await bootstrapCluster(stateDir);
  const clock = new VirtualClock(Date.now());
  const seen = { changes: 0, member: undefined as unknown as StoreMemberOptions };
  const createMember = (options: StoreMemberOptions) => {
    seen.member = options;
    return { open: () => new Promise(() => {}), close: async () => {} };
  };
  const manager = new HostManager(
    { stateDir, clock, log: nullLogger, listenAddr: "192.0.2.1:2377", advertiseAddr: "192.0.2.1:2377" },
    readCredentials(stateDir) as never,
    { openPort: async () => ({ server: { close: async () => {} } }), etcd: { hadData: true, createMember } } as never,
  );
  manager.onChange(() => seen.changes++);
  await Promise.all([manager.start(), clock.advanceAsync(4_001)]);
  return { manager, seen };
}

test("a manager without a quorum starts, and refuses requests", async (t) => {
  const { manager } = await restarted(t);
  assert.deepEqual([manager.serves(), manager.removed(), manager.trouble()], [false, false, undefined]);
  assert.throws(() => manager.control, /does not have a leader/);
});

test("a member that is outdated or removed changes the manager's state, and its listeners learn of it", async (t) => {
  const { manager, seen } = await restarted(t);
  seen.member.onOutdated();
  assert.match(manager.refusal()?.message ?? "", /^This manager's state is older/);
  assert.deepEqual([seen.changes, manager.removed()], [1, false]);
  seen.member.onRemoved();
  assert.deepEqual([seen.changes, manager.removed()], [2, true]);
});
