import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/base/time/clock.ts";
import { HealthMonitor, type HealthMonitorOptions } from "../../../../src/engine/store/container-health.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const SECOND_NS = 1e9;

test("a probe that overlaps a pause does not count; the next one does", async () => {
  const clock = new VirtualClock();
  const check = {
    Interval: SECOND_NS,
    Timeout: SECOND_NS,
    Retries: 1,
    StartPeriod: 0,
  } as HealthMonitorOptions["check"];
  let thaws = 0;
  const probe: HealthMonitorOptions["probe"] = (_, { onStart: began }) => new Promise(() => began(() => true));
  const monitor = new HealthMonitor({ containerId: "c", check, clock, probe, thaws: () => thaws, onChange: () => {} });
  await clock.advanceAsync(1_500);
  thaws++;
  await clock.advanceAsync(1_000);
  assert.deepEqual(monitor.document(), { Status: "starting", FailingStreak: 0, Log: [] });
  await clock.advanceAsync(2_000);
  assert.equal(monitor.status, "unhealthy");
});

test("a probe that began in the start period does not count, however late it fails", async () => {
  const clock = new VirtualClock();
  const check = { Interval: SECOND_NS, Retries: 1, StartPeriod: 3 * SECOND_NS } as HealthMonitorOptions["check"];
  const probe = () => sleep(clock, 3_000).then(() => ({ exitCode: 1, output: "" }));
  const monitor = new HealthMonitor({ containerId: "c", check, clock, probe, thaws: () => 0, onChange: () => {} });
  await clock.advanceAsync(4_500);
  assert.deepEqual([monitor.status, monitor.document().Log.length], ["starting", 1]);
  await clock.advanceAsync(4_000);
  assert.equal(monitor.status, "unhealthy");
});

test("a probe's timeout excludes its startup and a late exit event", async () => {
  const outcome = async (times: { begins: number; runs: number; reportedAfter: number }) => {
    const clock = new VirtualClock();
    const check = { Interval: 100 * SECOND_NS, Timeout: SECOND_NS, StartPeriod: 0 } as HealthMonitorOptions["check"];
    const probe: HealthMonitorOptions["probe"] = async (_, { onStart: began }) => {
      await sleep(clock, times.begins);
      const end = clock.steady() + times.runs;
      began(() => clock.steady() < end);
      await sleep(clock, times.runs + times.reportedAfter);
      return { exitCode: 0, output: "well" };
    };
    const monitor = new HealthMonitor({ containerId: "c", check, clock, probe, thaws: () => 0, onChange: () => {} });
    await clock.advanceAsync(190_000);
    return monitor.document().Log.map(({ Output }) => Output);
  };
  assert.deepEqual(await outcome({ begins: 29_000, runs: 900, reportedAfter: 0 }), ["well"]);
  assert.deepEqual(await outcome({ begins: 0, runs: 900, reportedAfter: 60_000 }), ["well"]);
  assert.deepEqual(await outcome({ begins: 5_000, runs: 1_100, reportedAfter: 0 }), [
    "Health check exceeded timeout (1s)",
  ]);
  assert.deepEqual(await outcome({ begins: 31_000, runs: 0, reportedAfter: 0 }), [
    "timed out starting health check for container c",
  ]);
});
