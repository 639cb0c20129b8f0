import assert from "node:assert/strict";
import { test } from "node:test";
import { printLogBatch, sinceParameter } from "../../../src/cli/logs.ts";

test("--since reads a time without a zone in the client's zone", () => {
  const sent = (zone: string, text: string) => {
    process.env.TZ = zone;
    return new Date(Number(sinceParameter(text)) * 1000).toJSON();
  };
  assert.equal(sent("Europe/Berlin", "2027-01-08T10:30"), "2027-01-08T09:30:00.000Z");
  assert.equal(sent("America/New_York", "2027-01-08"), "2027-01-08T05:00:00.000Z");
  assert.equal(sent("America/New_York", "2027-01-08T10:30:00.5+01:00"), "2027-01-08T09:30:00.500Z");
});

test("--since leaves a duration to the engine's clock, with days as hours", () => {
  assert.deepEqual(["7d", "10m", ""].map(sinceParameter), ["168h", "10m", ""]);
});

test("the lines that arrive together take one write", () => {
  const rows = Array.from({ length: 100 }, (_, index) => {
    const origin = { service: "web", slot: 1 + (index % 2), task: `t${index % 2}`, node: "n" };
    return { ...origin, time: 0, stream: "stdout" as const, line: `\x1b[31m${index}\nx` };
  });
  const writes: string[] = [];
  printLogBatch(rows, {}, (text) => writes.push(text) > 0);
  assert.deepEqual(writes, [rows.map(({ slot, task }, index) => `web.${slot}.${task}@n | ${index}\\nx\n`).join("")]);
});
