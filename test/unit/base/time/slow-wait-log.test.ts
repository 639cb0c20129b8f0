import assert from "node:assert/strict";
import { test } from "node:test";
import { createLogger } from "../../../../src/base/log.ts";
import { waitFor } from "../../../../src/base/time/slow-wait-log.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("a long wait is logged repeatedly and a short one is not", async () => {
  const clock = new VirtualClock();
  const lines: string[] = [];
  const log = createLogger((line) => lines.push(line), "info");
  const { promise, resolve } = Promise.withResolvers<string>();
  const result = waitFor("containerd", promise, log, clock);
  clock.advance(3_000);
  assert.deepEqual(lines, []);
  clock.advance(6_000);
  assert.equal(lines.length, 2);
  assert.match(lines[1] ?? "", /still waiting.*for=containerd seconds=8/);
  resolve("done");
  assert.equal(await result, "done");
  clock.advance(60_000);
  assert.equal(lines.length, 2);
});
