import assert from "node:assert/strict";
import { test } from "node:test";
import { Backlog, Backpressure } from "../../../../src/engine/logs/backpressure.ts";

function io() {
  const calls: string[] = [];
  return {
    calls,
    onOutput: () => () => {},
    discard: () => {},
    drained: Promise.resolve(),
    stdin: undefined,
    closeStdin: async () => {},
    pause: () => void calls.push("pause"),
    resume: () => void calls.push("resume"),
  };
}

test("the slowest reader pauses a process until no reader is behind", () => {
  const process = io();
  const flow = new Backpressure(process);
  const [a, b] = [new Backlog(() => flow, 100), new Backlog(() => flow, 100)];
  a.add(100);
  assert.deepEqual(process.calls, []);
  a.add(1);
  b.add(200);
  assert.deepEqual(process.calls, ["pause"]);
  a.done(101);
  assert.deepEqual(process.calls, ["pause"], "b is still behind");
  b.done(100);
  assert.deepEqual(process.calls, ["pause"], "the low mark is a quarter of the high one");
  b.close();
  assert.deepEqual(process.calls, ["pause", "resume"]);
});

test("backpressure is disabled after the process exits", () => {
  const process = io();
  const flow = new Backpressure(process);
  const reader = new Backlog(() => flow, 1);
  reader.add(5);
  flow.open();
  reader.add(5);
  assert.deepEqual(process.calls, ["pause", "resume"]);
});
