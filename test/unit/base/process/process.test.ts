import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { isAlive, processRef, terminate } from "../../../../src/base/process/process.ts";
import { eventually, HANG_TIMEOUT_MS } from "../../../support/wait.ts";

/** The number of exit(2), which ends only the calling thread. */
const EXIT_THREAD = process.arch === "arm64" ? 93 : 60;

test("a process is alive until its last thread has exited", async (t) => {
  const script = `require("koffi").load("libc.so.6").func("long syscall(long, long)")(${EXIT_THREAD}, 0)`;
  const child = spawn(process.execPath, ["-e", script], { cwd: import.meta.dirname, stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  const ref = processRef(child.pid ?? 0) ?? assert.fail("the process did not start");
  await eventually("its main thread has exited", () => readFileSync(`/proc/${ref.pid}/stat`, "utf8").includes(") Z "));
  assert.ok(isAlive(ref));
  assert.ok(await terminate(ref, "SIGKILL", HANG_TIMEOUT_MS));
});
