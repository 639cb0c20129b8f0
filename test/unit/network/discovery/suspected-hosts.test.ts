import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeEvent } from "../../../../src/gossip/types.ts";
import { SuspectedHosts } from "../../../../src/network/discovery/suspected-hosts.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function suspect(responds: boolean) {
  const clock = new VirtualClock();
  const kernel = { responds, probes: 0 };
  const suspensions: boolean[] = [];
  const hosts: SuspectedHosts = new SuspectedHosts({
    clock,
    probe: async () => {
      kernel.probes++;
      return kernel.responds;
    },
    changed: (name) => suspensions.push(hosts.suspended.has(name)),
  });
  const report = (kind: NodeEvent["kind"]) => hosts.onNode({ kind, name: "worker", address: "192.0.2.2" });
  report("suspect");
  return { clock, kernel, hosts, suspensions, report };
}

test("a host whose kernel responds stays in use until Docker's gossip would have declared it dead", async () => {
  const { clock, hosts, suspensions, report } = suspect(true);
  await clock.advanceAsync(4_000);
  report("failed");
  await clock.advanceAsync(2_400);
  assert.deepEqual([hosts.isBusy("worker"), suspensions], [true, []]);
  await clock.advanceAsync(200);
  assert.equal(hosts.isBusy("worker"), false);
});

test("a suspect is suspended whenever its kernel does not respond", async () => {
  const { clock, kernel, suspensions, report } = suspect(false);
  await clock.advanceAsync(1);
  assert.deepEqual(suspensions, [true]);
  for (const responds of [true, false]) {
    kernel.responds = responds;
    await clock.advanceAsync(500);
  }
  report("alive");
  assert.deepEqual(suspensions, [true, false, true, false]);
});

test("a refutation ends the probes, and overrules one that is under way", async () => {
  const { clock, kernel, suspensions, report } = suspect(false);
  report("alive");
  await clock.advanceAsync(5_000);
  assert.deepEqual([kernel.probes, suspensions], [1, []]);
});
