import assert from "node:assert/strict";
import { test } from "node:test";
import { parseDuration } from "../../../src/base/time/duration.ts";
import { humanDuration, parseRfc3339, parseTimestamp, rfc3339Nano } from "../../../src/engine/time.ts";

test("times are parsed and formatted as in Docker", () => {
  assert.equal(rfc3339Nano(1_700_000_000_120), "2023-11-14T22:13:20.12Z");
  assert.equal(rfc3339Nano(1_700_000_000_000, 7), "2023-11-14T22:13:20.000000007Z");
  assert.equal(parseRfc3339("2023-11-14T22:13:20.5+01:00"), 1_699_996_400_500);
  assert.equal(parseDuration("1h30m"), 5_400_000);
  assert.equal(parseTimestamp("10m", 1_000_000), 400_000);
  assert.equal(parseTimestamp("1700000000.5", 0), 1_700_000_000_500);
  for (const text of ["2020-01-01-02:00", "2020-01-01T04+02:00", "2020-01-01T02:00Z", "2020-01-01T02:00:00Z"]) {
    assert.equal(parseTimestamp(text, 0), Date.UTC(2020, 0, 1, 2), text);
  }
  assert.throws(() => parseTimestamp("soon", 0), /failed to parse value as time or duration/);
  assert.deepEqual([0, 1000, 59_000, 60_000, 300_000, 3_600_000, 7_200_000, 86_400_000 * 3].map(humanDuration), [
    "Less than a second",
    "1 second",
    "59 seconds",
    "About a minute",
    "5 minutes",
    "About an hour",
    "2 hours",
    "3 days",
  ]);
});
