import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { childWith, threadsOf } from "../../support/threads.ts";

test("a stopped child is found by its argument and reported as stopped", async (t) => {
  const child = spawn("sh", ["-c", "echo; kill -STOP $$", "stands-still"]);
  t.after(() => child.kill("SIGKILL"));
  await once(child.stdout, "data");
  assert.equal(childWith("stands-still"), child.pid);
  assert.equal(childWith("stands"), undefined);
  const report = () => threadsOf(Number(child.pid)).join("\n");
  for (let tries = 500; tries > 0 && !report().startsWith("sh T"); tries--) await sleep(20);
  assert.match(report(), /^sh T, call \S*, in \S*$/);
});
