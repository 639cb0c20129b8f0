import assert from "node:assert/strict";
import { test } from "node:test";
import { Sessions } from "../../../../src/builder/buildkit/sessions.ts";

test("a build waits half a minute for a slow client's session, but not for ever", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  using sessions = new Sessions();
  const failed: string[] = [];
  const request = (id: string) => sessions.get(id).catch(({ message }) => failed.push(message));
  const first = request("first");
  t.mock.timers.tick(30_000);
  const second = request("second");
  t.mock.timers.tick(30_000);
  await first;
  assert.deepEqual(failed, ["no active session for first"]);
  t.mock.timers.tick(30_000);
  await second;
});
