import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import * as fc from "fast-check";
import { LogMessageSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { sleep } from "../../../../src/base/time/clock.ts";
import { LogMerger, type MergeLimits, mergeLimits } from "../../../../src/swarm/streams/log-merger.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const { finite, followed } = mergeLimits.leader;

function merging(limits: MergeLimits, keys: readonly string[]) {
  const clock = new VirtualClock();
  const merger = new LogMerger(clock, limits);
  for (const key of keys) merger.open(key, true);
  const read: { key: string; time: number }[] = [];
  void (async () => {
    for await (const batch of merger) read.push(...batch.map(({ data }) => JSON.parse(String(data))));
  })();
  const line = (key: string, time: number) =>
    create(LogMessageSchema, { timestamp: timestampFromMs(time), data: Buffer.from(JSON.stringify({ key, time })) });
  const write = (key: string, times: readonly number[], isHistory = true) =>
    merger.write(
      key,
      times.map((time) => line(key, time)),
      isHistory,
    );
  const times = (source?: string) => read.filter(({ key }) => !source || key === source).map(({ time }) => time);
  return { clock, merger, write, times };
}

const ascending = (times: readonly number[]) => times.toSorted((first, second) => first - second);

test("histories merge by time however they arrive, and each keeps its order if its clock jumps", async () => {
  const source = fc.record({
    times: fc.array(fc.nat(5_000), { maxLength: 12 }),
    batchSize: fc.integer({ min: 1, max: 5 }),
    delayMs: fc.nat(800),
  });
  const property = fc.property(
    fc.array(source, { maxLength: 5 }),
    fc.boolean(),
    fc.constantFrom(finite, followed),
    async (sources, jumps, limits) => {
      const { clock, merger, write, times } = merging(limits, Object.keys(sources));
      const written = sources.map(async ({ times: generated, batchSize, delayMs }, index) => {
        const own = jumps ? generated : ascending(generated);
        for (let at = 0; at < own.length; at += batchSize) {
          await sleep(clock, delayMs);
          await write(String(index), own.slice(at, at + batchSize));
        }
        merger.close(String(index));
        return own;
      });
      await clock.advanceAsync(60_000);
      assert.deepEqual(
        Object.keys(sources).map((key) => times(key)),
        await Promise.all(written),
      );
      if (!jumps) assert.deepEqual(times(), ascending(times()));
    },
  );
  await fc.assert(property, { seed: 1, numRuns: 200 });
});

test("a silent source delays a followed line by less than a second, and a late line takes its place", async () => {
  const { clock, write, times } = merging(followed, ["a", "b", "silent"]);
  await write("a", [1]);
  await clock.advanceAsync(999 - mergeLimits.node.followed.reorderMs);
  assert.deepEqual(times(), [1]);
  await write("a", [3], false);
  await clock.advanceAsync(200);
  await write("b", [2], false);
  await clock.advanceAsync(200);
  assert.deepEqual(times(), [1, 2, 3]);
});

test("a source whose clock is an hour behind does not hold back the others", async () => {
  const { clock, write, times } = merging(followed, ["right", "behind", "silent"]);
  await write("right", [3_600_000], false);
  for (let time = 0; time < 950; time += 50) {
    await write("behind", [time], false);
    await clock.advanceAsync(50);
  }
  assert.deepEqual(times("right"), [3_600_000]);
});

for (const [name, limits] of Object.entries(mergeLimits.leader)) {
  test(`a ${name} flood is not buffered while it waits for a silent source, and waits only once`, async () => {
    const { clock, write, times } = merging(limits, ["flood", "silent"]);
    let sent = 0;
    void (async () => {
      for (; sent < 20_000; sent += 100) await write("flood", Array(100).fill(sent));
    })();
    await clock.advanceAsync(limits.silenceMs - 1);
    assert.ok(sent < 5_000 && times().length === 0, `${sent} lines are buffered`);
    await clock.advanceAsync(limits.reorderMs + 2);
    assert.equal(times().length, 20_000);
  });
}
