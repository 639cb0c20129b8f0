import assert from "node:assert/strict";
import { test } from "node:test";
import { VirtualClock } from "../../../src/base/clock.ts";
import { nullLogger } from "../../../src/base/log.ts";
import type { Core } from "../../../src/network/core.ts";
import { Repairs } from "../../../src/network/upkeep/repairs.ts";
import { Upkeep } from "../../../src/network/upkeep/upkeep.ts";

test("a pass that overtakes a change of our own reports no drift for it", async () => {
  const own = ["renew table ip skein-vips", "set neighbour 10.0.0.5 at 02:42:0a:00:00:05 on vxlan0"];
  const foreign = ["load table ip skein-dns", "add link br0"];
  const nothing = async () => {};
  const core = {
    ...{ clock: new VirtualClock(), log: nullLogger, events: { emit: nothing } },
    ...{ retryLeg: nothing, sweep: nothing, lookIntoLarge: nothing },
    namespaces: { keys: () => ["host"], find: () => undefined },
    settle: async () => new Map([["host", [...own, ...foreign]]]),
  } as unknown as Core;
  for (const isBehind of [true, false]) {
    const repairs = new Repairs();
    const parts = { core, repairs, before: nothing, look: nothing, after: nothing, repin: () => [] };
    const upkeep = new Upkeep({ ...parts, isBehind: () => isBehind });
    await upkeep.pass();
    upkeep.close();
    assert.deepEqual(
      repairs.recent().map(({ difference }) => difference),
      isBehind ? foreign : [...own, ...foreign],
    );
  }
});
