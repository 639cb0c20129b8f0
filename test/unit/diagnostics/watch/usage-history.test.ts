/** The host's usage history: what it covers, and that its size and cost are bounded. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { readHost } from "../../../../src/diagnostics/watch/usage.ts";
import { UsageHistory } from "../../../../src/diagnostics/watch/usage-history.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function simulated() {
  const clock = new VirtualClock();
  const host = { reads: 0, busyCpus: 0.5, memory: 100 };
  let last = { atMs: clock.steady(), cpuNs: 0 };
  const history = new UsageHistory(clock, (atMs) => {
    host.reads++;
    last = { atMs, cpuNs: last.cpuNs + (atMs - last.atMs) * 1e6 * host.busyCpus };
    return { ...last, cpus: 2, memory: host.memory, limit: 1_000, received: 0, sent: 0 };
  });
  return { clock, host, history };
}

test("the history covers the last hour without a reader, at two samples a minute", () => {
  const { clock, host, history } = simulated();
  clock.advance(5 * 3_600_000 - 600_000);
  Object.assign(host, { busyCpus: 2, memory: 900 });
  clock.advance(600_000);
  assert.equal(host.reads, 601);
  const { samples, cpuTotal, memoryTotal } = history.read();
  assert.deepEqual([cpuTotal, memoryTotal, samples.length], [2e9, 1_000, 121]);
  assert.deepEqual(samples[0], { ageMs: 3_600_000, cpu: 0.5e9, memory: 100 });
  assert.deepEqual(samples.at(-1), { ageMs: 0, cpu: 2e9, memory: 900 });
  assert.equal(samples.filter(({ cpu }) => cpu === 2e9).length, 20, "the busy ten minutes");
  history[Symbol.dispose]();
  host.reads = 0;
  clock.advance(60_000);
  assert.equal(host.reads, 0);
});

test("a daemon that has just started has a history, and a step of the wall clock does not move it", () => {
  const { clock, history } = simulated();
  assert.deepEqual(history.read().samples, [], "no rate yet");
  clock.advance(4_000);
  clock.set(clock.now() + 86_400_000);
  assert.deepEqual(history.read().samples, [
    { ageMs: 4_000, cpu: 0.5e9, memory: 100 },
    { ageMs: 0, cpu: 0.5e9, memory: 100 },
  ]);
});

test("the real host has CPUs and memory", () => {
  const { cpus, cpuNs, memory, limit } = readHost(0);
  assert.ok(cpus >= 1 && cpuNs > 0 && memory > 0 && memory < limit);
});
