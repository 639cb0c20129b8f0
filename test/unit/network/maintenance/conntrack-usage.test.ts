import assert from "node:assert/strict";
import { test } from "node:test";
import { createLogger } from "../../../../src/base/log.ts";
import { type ConntrackTable, ConntrackUsage } from "../../../../src/network/maintenance/conntrack-usage.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("a full conntrack table is logged once, and once when it recovers", async () => {
  const clock = new VirtualClock();
  const lines: string[] = [];
  const log = createLogger((line) => lines.push(line));
  let tables: ConntrackTable[] = [];
  let refused = 7;
  const use = (owner: string, count: number): ConntrackTable => ({
    owner,
    count,
    max: 1000,
    losses: () => ({ refused, displaced: 0 }),
  });
  using watched = new ConntrackUsage({ clock, log, read: () => tables });
  const at = async (...now: ConntrackTable[]) => {
    tables = now;
    await clock.advance(5_000);
    return watched
      .full()
      .map((table) => `${table.owner} ${table.count}${table.refused > 0 ? ` lost ${table.refused}` : ""}`);
  };
  assert.deepEqual(await at(use("this host", 899), use("the routing mesh", 0)), []);
  assert.deepEqual(await at(use("this host", 900)), ["this host 900"]);
  assert.deepEqual(await at(use("this host", 1000), use("container c", 950)), ["this host 1000", "container c 950"]);
  refused = 12;
  assert.deepEqual(
    await at(use("this host", 800)),
    ["this host 800 lost 5"],
    "hysteresis applies; a removed container is forgotten",
  );
  assert.deepEqual(await at(use("this host", 700)), []);
  const said = lines.map((line) => `${/level=(\w+)/.exec(line)?.[1]} ${/owner="?([\w ]+?)"? count/.exec(line)?.[1]}`);
  assert.deepEqual(said, ["warn this host", "warn container c", "warn this host", "info this host"]);
});
