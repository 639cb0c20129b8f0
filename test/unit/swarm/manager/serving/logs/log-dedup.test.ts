import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type LogMessage,
  LogMessageSchema,
  LogSubscriptionOptionsSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import { LogDeduplicator } from "../../../../../../src/swarm/manager/serving/logs/log-dedup.ts";
import { seeded } from "../../../../../support/faults.ts";

const line = (ms: number, text: string, taskId = "old") =>
  create(LogMessageSchema, { context: { taskId }, timestamp: timestampFromMs(ms), data: Buffer.from(text) });
const texts = (lines: LogMessage[]) => lines.map(({ data }) => String(data)).join("");
const following = (tail = 0n) =>
  new LogDeduplicator(create(LogSubscriptionOptionsSchema, { follow: true, tail }), [{ id: "old" }], 100, () => true);

test("each line is delivered once wherever streams are interrupted, including identical lines with one timestamp", () => {
  const random = seeded(3);
  const pick = (n: number) => Math.floor(random() * n);
  for (let round = 0; round < 300; round++) {
    let now = 0;
    const log = Array.from({ length: 40 }, () => {
      now += pick(4) === 0 ? 1 : 0;
      return line(now, String(pick(2)), `task${pick(2)}`);
    });
    const followed = following();
    const got = [pick(40), pick(40), pick(40), 40].flatMap((end, n) => followed.createFilter(n > 0)(log.slice(0, end)));
    assert.deepEqual(got, log);
  }
});

test("a tail that began among lines with one timestamp resumes after its last line", () => {
  const log = [line(1, "a"), line(2, "b"), line(2, "c"), line(2, "d"), line(2, "e"), line(200, "f")];
  const followed = following(-2n);
  assert.equal(texts(followed.createFilter(false)(log.slice(3, 4))), "d");
  assert.equal(texts(followed.createFilter(true)(log)), "ef");
  assert.equal(followed.again.tail, -10_002n);
  assert.equal(following().again.tail, 0n);
});

test("a reader who requested no history gets none on replay; a new task's lines all pass, regardless of its clock", () => {
  assert.equal(texts(following(-1n).createFilter(true)([line(99, "a"), line(100, "b"), line(5, "c", "new")])), "bc");
});

test("a clock that is set back hides no line", () => {
  const log = [line(200, "a"), line(150, "b"), line(151, "c")];
  assert.equal(texts(following().createFilter(false)(log)), "abc");
  const followed = following();
  assert.equal(texts([...followed.createFilter(false)(log.slice(0, 1)), ...followed.createFilter(true)(log)]), "abc");
});

test("late lines from a previous connection are not duplicated", () => {
  const log = [line(1, "a"), line(2, "b"), line(3, "c"), line(4, "d")];
  const followed = following();
  const [former, present] = [followed.createFilter(false), followed.createFilter(true)];
  const got = [former(log.slice(0, 1)), present(log.slice(0, 3)), former(log.slice(1, 3)), present(log.slice(3))];
  assert.equal(texts(got.flat()), "abcd");
});

test("a quiet task is never forgotten, and a removed one only after hundreds of others", () => {
  const options = create(LogSubscriptionOptionsSchema, { follow: true });
  const followed = new LogDeduplicator(options, [], 0, (id) => id === "quiet");
  const log = [line(1, "q", "quiet"), line(1, "r", "removed")];
  const others = (from: number) => Array.from({ length: 100 }, (_, n) => line(1, "", `task${from + n}`));
  followed.createFilter(false)([...log, ...others(0)]);
  assert.equal(texts(followed.createFilter(true)(log)), "");
  followed.createFilter(false)(others(100));
  assert.equal(texts(followed.createFilter(true)(log)), "r");
});
