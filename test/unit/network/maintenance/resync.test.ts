import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import type { Core } from "../../../../src/network/core.ts";
import { Repairs } from "../../../../src/network/maintenance/repairs.ts";
import { PeriodicResync } from "../../../../src/network/maintenance/resync.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** A host with twenty namespaces, each of which blocks the event loop for 5 ms. */
function host() {
  const compared: string[] = [];
  const nothing = async () => {};
  const core = {
    clock: new VirtualClock(),
    log: nullLogger,
    retryIngressVeth: nothing,
    sweep: nothing,
    verifyLargeTablesOf: nothing,
    namespaces: { keys: () => Array.from({ length: 20 }, (_, n) => `sandbox/${n}`), find: () => undefined },
    async settle(keys: string[]) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      compared.push(...keys);
      return new Map();
    },
  } as unknown as Core;
  const parts = { core, repairs: new Repairs(), before: nothing, repin: () => [], look: () => {}, after: () => {} };
  return { compared, resync: new PeriodicResync(parts) };
}

test("a pass yields to the event loop, for any number of namespaces", async () => {
  const { compared, resync } = host();
  const pass = resync.pass();
  await new Promise(setImmediate);
  assert.ok(compared.length <= 2, `after ${compared.length}`);
  await pass;
  assert.equal(compared.length, 20);
  resync.close();
});

test("a pass stops when the daemon shuts down", async () => {
  const { compared, resync } = host();
  const pass = resync.pass();
  await new Promise(setImmediate);
  resync.close();
  await pass;
  assert.ok(compared.length <= 2, `after ${compared.length}`);
});
