/** Passes on a host with many containers: what is listed when, and that nothing stays wrong. */
import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { readSysctl, writeSysctl } from "../../../src/kernel/sysctl.ts";
import type { Core } from "../../../src/network/core.ts";
import { chain, tableOf } from "../../../src/network/plan/nft-table.ts";
import { emptyPlan } from "../../../src/network/plan/types.ts";
import { Namespaces } from "../../../src/network/reconcile/namespaces.ts";
import { Reconciler } from "../../../src/network/reconcile/reconciler.ts";
import { Repairs } from "../../../src/network/maintenance/repairs.ts";
import { PeriodicResync } from "../../../src/network/maintenance/resync.ts";
import type { NamespaceKey } from "../../../src/network/state.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

const TTL = "net.ipv4.ip_default_ttl";

/** Fifty sandboxes, each with a sysctl and a table, all found right. No time passes: only passes look at them. */
async function crowd(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "turns-"));
  const namespaces = new Namespaces(join(dir, "netns"));
  const reconciler = new Reconciler(namespaces, nullLogger);
  const keys = Array.from({ length: 50 }, (_, n): NamespaceKey => `sandbox/${n}`);
  for (const [n, key] of keys.entries()) namespaces.ensure(key, String(n));
  const wanted = { ttl: "70" };
  const planOf = (key: NamespaceKey) => ({
    ...emptyPlan(key, "a test", "shared"),
    sysctls: { [TTL]: wanted.ttl },
    tables: [tableOf("ip", "skein-t", [chain("c", ["accept"])])],
  });
  const nothing = async () => {};
  const core = {
    ...{ clock: new VirtualClock(), log: nullLogger, retryLeg: nothing, sweep: nothing, lookIntoLarge: nothing },
    namespaces,
    async settle([key]: [NamespaceKey], depth: never) {
      if (key !== "host") await reconciler.run(key, () => planOf(key), depth);
      return new Map();
    },
  } as unknown as Core;
  const upkeep = new PeriodicResync({
    core,
    repairs: new Repairs(),
    before: nothing,
    repin: () => [],
    look() {},
    after() {},
  });
  t.after(() => {
    upkeep.close();
    for (const [n, key] of keys.entries()) namespaces.destroy(key, String(n));
    namespaces[Symbol.dispose]();
    removeTree(dir);
  });
  await upkeep.restore();
  await upkeep.pass();
  const all = keys.map((key) => namespaces.get(key));
  const spoil = () => {
    for (const { ns } of all) writeSysctl(TTL, 1, ns);
  };
  const rightAfterPass = async () => {
    await upkeep.pass();
    return all.filter(({ ns }) => readSysctl(TTL, ns) === wanted.ttl).length;
  };
  return { all, wanted, spoil, rightAfterPass };
}

test("what the kernel does not tell of is found in twenty sandboxes a pass, in each in its turn", async (t) => {
  const { spoil, rightAfterPass } = await crowd(t);
  spoil();
  assert.deepEqual([await rightAfterPass(), await rightAfterPass(), await rightAfterPass()], [20, 40, 50]);
});

test("another plan waits for no turn, nor what is changed right after it", async (t) => {
  const { wanted, spoil, rightAfterPass } = await crowd(t);
  wanted.ttl = "80";
  assert.equal(await rightAfterPass(), 50);
  spoil();
  assert.equal(await rightAfterPass(), 50);
});

test("nor does a sandbox in which changes were taken for ours, or whose table is known no more", async (t) => {
  const { all, spoil, rightAfterPass } = await crowd(t);
  spoil();
  for (const [n, open] of all.entries()) {
    if (n % 2 === 0) open.forget();
    else open.loaded.clear();
  }
  assert.equal(await rightAfterPass(), 50);
});
