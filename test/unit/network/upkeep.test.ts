import assert from "node:assert/strict";
import { test } from "node:test";
import { VirtualClock } from "../../../src/base/clock.ts";
import { nullLogger } from "../../../src/base/log.ts";
import type { Core } from "../../../src/network/core.ts";
import { Repairs } from "../../../src/network/upkeep/repairs.ts";
import { Upkeep } from "../../../src/network/upkeep/upkeep.ts";

/** A host of twenty namespaces, each of which holds the thread for 5 ms. */
function host() {
  const compared: string[] = [];
  const nothing = async () => {};
  const core = {
    ...{ clock: new VirtualClock(), log: nullLogger, retryLeg: nothing, sweep: nothing, lookIntoLarge: nothing },
    namespaces: { keys: () => Array.from({ length: 20 }, (_, n) => `sandbox/${n}`), find: () => undefined },
    async settle(keys: string[]) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      compared.push(...keys);
      return new Map();
    },
  } as unknown as Core;
  const parts = { core, repairs: new Repairs(), before: nothing, repin: () => [], look: () => {}, after: () => {} };
  return { compared, upkeep: new Upkeep({ ...parts, isBehind: () => false }) };
}

test("others get their turn during a pass, however many namespaces there are", async () => {
  const { compared, upkeep } = host();
  const pass = upkeep.pass();
  await new Promise(setImmediate);
  assert.ok(compared.length <= 2, `after ${compared.length}`);
  await pass;
  assert.equal(compared.length, 20);
  upkeep.close();
});

test("a pass ends with its daemon", async () => {
  const { compared, upkeep } = host();
  const pass = upkeep.pass();
  await new Promise(setImmediate);
  upkeep.close();
  await pass;
  assert.ok(compared.length <= 2, `after ${compared.length}`);
});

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
    const mended = await upkeep.pass();
    upkeep.close();
    const drift = isBehind ? foreign : [...own, ...foreign];
    assert.deepEqual(
      repairs.recent().map(({ difference }) => difference),
      drift,
    );
    assert.deepEqual(
      mended,
      drift.map((difference) => `host: ${difference}`),
    );
  }
});
