/** Splitting a container's log stream into lines, with arbitrary chunk boundaries. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { OutputCutter } from "../../../src/base/output-cutter.ts";

const frame = (stream: number, text: string) => {
  const data = Buffer.from(text);
  const head = Buffer.alloc(8);
  head[0] = stream;
  head.writeUInt32BE(data.length, 4);
  return Buffer.concat([head, data]);
};

test("frames and plain text become the same lines, regardless of chunk boundaries", () => {
  const framed = Buffer.concat([frame(1, "one ü\n"), frame(2, "two\n"), frame(1, "\n")]);
  const plain = Buffer.from("one ü\r\ntwo\r\n\r\n");
  for (let size = 1; size < 20; size++) {
    for (const [isFramed, data] of [
      [true, framed],
      [false, plain],
    ] as const) {
      const cutter = new OutputCutter(isFramed);
      const found = [];
      for (let at = 0; at < data.length; at += size) found.push(...cutter.add(data.subarray(at, at + size)));
      assert.deepEqual(
        found.map(({ text }) => text),
        ["one ü", "two", ""],
      );
      assert.deepEqual(
        found.map(({ stream }) => stream),
        ["stdout", isFramed ? "stderr" : "stdout", "stdout"],
      );
    }
  }
});
