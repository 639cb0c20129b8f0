import assert from "node:assert/strict";
import { test } from "node:test";
import { VirtualClock } from "../../../src/base/clock.ts";
import { HealthMonitor, type HealthMonitorOptions } from "../../../src/engine/containers/health.ts";

const SECOND_NS = 1e9;

test("a probe during which the container was paused and went on does not count; the next one does", async () => {
  const clock = new VirtualClock();
  const check = {
    Interval: SECOND_NS,
    Timeout: SECOND_NS,
    Retries: 1,
    StartPeriod: 0,
  } as HealthMonitorOptions["check"];
  let thaws = 0;
  const probe = () => new Promise<never>(() => {});
  const monitor = new HealthMonitor({ check, clock, probe, thaws: () => thaws, onChange: () => {} });
  await clock.advanceAsync(1_500);
  thaws++;
  await clock.advanceAsync(1_000);
  assert.deepEqual(monitor.document(), { Status: "starting", FailingStreak: 0, Log: [] });
  await clock.advanceAsync(2_000);
  assert.equal(monitor.status, "unhealthy");
});
