import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { DiskPressure, type DiskUsage } from "../../../src/engine/disk-pressure.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

const GIB = 1024;
/** Sizes in MiB. */
const disk = (size: number, free: number, files = 0, ffree = 0): DiskUsage => ({
  bsize: 2 ** 20,
  blocks: size,
  bavail: free,
  files,
  ffree,
});

async function problemOf(usage: DiskUsage): Promise<string | undefined> {
  const usageOf = async (dir: string) => (dir === "/data" ? usage : Promise.reject(new Error("ENOENT")));
  using pressure = new DiskPressure(["/missing", "/data"], new VirtualClock(), nullLogger, { usageOf });
  await pressure.check();
  return pressure.problem;
}

test("the limit is absolute on a large disk and a share of a small one, for space and for inodes", async () => {
  assert.equal(await problemOf(disk(4000 * GIB, 2 * GIB)), undefined);
  assert.equal(await problemOf(disk(4000 * GIB, 1000)), "disk pressure on /data: 1000 MiB free, 1536 MiB needed");
  assert.equal(await problemOf(disk(2000, 200)), undefined);
  assert.equal(await problemOf(disk(2000, 199)), "disk pressure on /data: 199 MiB free, 300 MiB needed");
  assert.equal(await problemOf(disk(2000, 1000, 1e8, 10_000)), undefined);
  assert.equal(await problemOf(disk(2000, 1000, 1e8, 9)), "disk pressure on /data: 9 inodes free, 15000 needed");
  assert.equal(await problemOf(disk(0, 0)), undefined, "a file system that reports no sizes");
});

test("pressure begins at the next poll, and ends only with a margin of space and time", async () => {
  const clock = new VirtualClock();
  let free = 5 * GIB;
  using pressure = new DiskPressure(["/data"], clock, nullLogger, { usageOf: async () => disk(100 * GIB, free) });
  const changes: boolean[] = [];
  pressure.onChange(() => changes.push(pressure.problem !== undefined));
  const stay = async (mebibytes: number, ms: number) => {
    free = mebibytes;
    await clock.advanceAsync(ms);
    return [...changes];
  };
  assert.deepEqual(await stay(1100, 60_000), []);
  assert.deepEqual(await stay(1000, 2_000), [true]);
  assert.deepEqual(await stay(1500, 60_000), [true]);
  assert.deepEqual(await stay(5 * GIB, 8_000), [true]);
  assert.deepEqual(await stay(0, 2_000), [true]);
  assert.deepEqual(await stay(1600, 10_000), [true, false]);
  assert.deepEqual(await stay(1100, 60_000), [true, false]);
});

test("a file system that hangs is queried once", async () => {
  const clock = new VirtualClock();
  let calls = 0;
  using _ = new DiskPressure(["/data"], clock, nullLogger, { usageOf: () => new Promise(() => calls++) });
  await clock.advanceAsync(60_000);
  assert.equal(calls, 1);
});
