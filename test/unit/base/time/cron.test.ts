import assert from "node:assert/strict";
import { test } from "node:test";
import { type CronSchedule, parseCron, parseStoredCron } from "../../../../src/base/time/cron.ts";

/** Counts the ticks of January 2027, which begins on a Friday. */
function ticksOf(schedule: CronSchedule | undefined): number {
  let ticks = 0;
  for (let at = schedule?.next(Date.UTC(2027, 0) - 1000); at && at < Date.UTC(2027, 1); at = schedule?.next(at))
    ticks++;
  return ticks;
}

test("a step after a single value runs to the end of the field", () => {
  const expected = {
    "0 0/6 * * *": 124,
    "5/15 3 1 * *": 4,
    "59/5 3 1 * *": 1,
    "0 1,20/2 1 * *": 3,
    "0 3 1/10 JAN/3 *": 4,
    "0 3 * * MON/2": 13,
    "0 3 * * SUN/3": 14,
    "0 0-12/6 1 * *": 3,
  };
  for (const [text, ticks] of Object.entries(expected)) assert.equal(ticksOf(parseCron(text)), ticks, text);
  for (const text of [
    "/5 * * * *",
    "0/0 * * * *",
    "60/5 * * * *",
    "0/ * * * *",
    "0/2/3 * * * *",
    "0 3 0/2 * *",
    "0 0 0 * * 1/2",
  ])
    assert.equal(parseStoredCron(text), undefined, text);
});

test("*/1 beside a restricted day field is refused with both spellings, and a stored one stays daily", () => {
  for (const [text, restricted, daily] of [
    ["0 3 */1 * 1", "0 3 * * 1", "0 3 * * *"],
    ["TZ=UTC 0 3 1 * */1", "TZ=UTC 0 3 1 * *", "TZ=UTC 0 3 * * *"],
  ] as const) {
    assert.equal(parseCron(text), undefined);
    assert.equal(ticksOf(parseStoredCron(text)), 31);
    assert.deepEqual(parseStoredCron(text)?.ambiguity?.match(/'.*?'/g), [`'${restricted}'`, `'${daily}'`]);
  }
  for (const text of ["*/1 */1 */1 */1 */1", "0 3 */1 * *", "0 3 */1 * 0-6", "0 3 */10 * 1", "0 3 1 * 1", "@daily"])
    assert.ok(parseCron(text), text);
});

test("an abbreviation that is no IANA time zone is refused, and a stored one keeps its meaning", () => {
  for (const zone of ["BST", "ist", "CST", "PST"]) assert.equal(parseCron(`CRON_TZ=${zone} @daily`), undefined, zone);
  for (const zone of ["UTC", "CET", "Japan", "Europe/London"]) assert.ok(parseCron(`CRON_TZ=${zone} @daily`), zone);
  const stored = parseStoredCron("TZ=BST 0 3 * * *");
  assert.equal(stored?.next(Date.UTC(2027, 0, 1)), Date.UTC(2027, 0, 1, 21));
  assert.match(stored?.ambiguity ?? "", /reads it as Asia\/Dhaka/);
});
