/**
 * Resyncs on a host with many containers: which sandboxes are dumped when, and that all drift is eventually repaired.
 */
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

/** Fifty verified sandboxes, each with a sysctl and a table. The clock is stopped, so only resyncs check them. */
async function manySandboxes(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "turns-"));
  const namespaces = new Namespaces(join(dir, "netns"));
  const reconciler = new Reconciler(namespaces, nullLogger);
  const keys = Array.from({ length: 50 }, (_, n): NamespaceKey => `sandbox/${n}`);
  for (const [n, key] of keys.entries()) namespaces.ensure(key, String(n));
  const wanted = { ttl: "70", rule: "accept" };
  const planOf = (key: NamespaceKey) => ({
    ...emptyPlan(key, "a test", "shared"),
    sysctls: { [TTL]: wanted.ttl },
    tables: [tableOf("ip", "skein-t", [chain("c", [wanted.rule])])],
  });
  const nothing = async () => {};
  const core = {
    clock: new VirtualClock(),
    log: nullLogger,
    retryIngressVeth: nothing,
    sweep: nothing,
    verifyLargeTablesOf: nothing,
    namespaces,
    async settle([key]: [NamespaceKey], depth: never) {
      if (key !== "host") await reconciler.run(key, () => planOf(key), depth);
      return new Map();
    },
  } as unknown as Core;
  const periodicResync = new PeriodicResync({
    core,
    repairs: new Repairs(),
    before: nothing,
    repin: () => [],
    look() {},
    after() {},
  });
  t.after(() => {
    periodicResync.close();
    for (const [n, key] of keys.entries()) namespaces.destroy(key, String(n));
    namespaces[Symbol.dispose]();
    removeTree(dir);
  });
  await periodicResync.restore();
  await periodicResync.pass();
  const all = keys.map((key) => namespaces.get(key));
  const spoil = () => {
    for (const { ns } of all) writeSysctl(TTL, 1, ns);
  };
  const rightAfterPass = async () => {
    await periodicResync.pass();
    return all.filter(({ ns }) => readSysctl(TTL, ns) === wanted.ttl).length;
  };
  const changeTables = async (rule: string) => {
    wanted.rule = rule;
    for (const key of keys) await core.settle([key], "tables");
  };
  return { all, namespaces, wanted, spoil, rightAfterPass, changeTables };
}

test("unreported changes are found round-robin, in twenty sandboxes per pass", async (t) => {
  const { spoil, rightAfterPass } = await manySandboxes(t);
  spoil();
  assert.deepEqual([await rightAfterPass(), await rightAfterPass(), await rightAfterPass()], [20, 40, 50]);
});

test("a changed plan is checked out of turn, and so is a change right after it", async (t) => {
  const { wanted, spoil, rightAfterPass } = await manySandboxes(t);
  wanted.ttl = "80";
  assert.equal(await rightAfterPass(), 50);
  spoil();
  assert.equal(await rightAfterPass(), 50);
});

test("so is a sandbox whose changes were attributed to the daemon, or whose table is no longer known", async (t) => {
  const { all, spoil, rightAfterPass } = await manySandboxes(t);
  spoil();
  for (const [n, open] of all.entries()) {
    if (n % 2 === 0) open.forget();
    else open.loaded.clear();
  }
  assert.equal(await rightAfterPass(), 50);
});

test("tables that keep changing are listed in turn, and all of them after a pass without a change", async (t) => {
  const { all, rightAfterPass, changeTables } = await manySandboxes(t);
  const listedAfterPass = async () => {
    await rightAfterPass();
    return all.filter(({ loaded }) => loaded.get("ip skein-t")?.fingerprint).length;
  };
  for (const rule of ["drop", "return"]) {
    await changeTables(rule);
    assert.equal(await listedAfterPass(), 20);
  }
  assert.equal(await listedAfterPass(), 50);
});

test("the drift poll visits only the host and the namespaces that have changed", async (t) => {
  const { all, namespaces } = await manySandboxes(t);
  const poll = () =>
    namespaces.toPoll().flatMap((open) => (open.key === "host" ? [] : [[open.key, open.pollChanges()]]));
  assert.deepEqual(poll(), []);
  assert.equal(namespaces.toPoll()[0]?.key, "host");
  all[3]?.rtnl.addAddr(1, "10.0.0.1", 32);
  all[7]?.nft.run("flush ruleset");
  all[9]?.rtnl.addAddr(1, "10.0.0.1", 32);
  // The daemon's next change takes the notification from the socket.
  all[9]?.aboutToChange();
  assert.deepEqual(poll(), [
    ["sandbox/3", { routing: true, tables: false }],
    ["sandbox/7", { routing: false, tables: true }],
    ["sandbox/9", { routing: true, tables: false }],
  ]);
  assert.deepEqual(poll(), []);
});
