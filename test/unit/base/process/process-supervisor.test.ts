/** The process supervisor restarts, adopts and kills its process, and never leaks it. */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { ProcessSupervisor, type ProcessSupervisorOptions } from "../../../../src/base/process/process-supervisor.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { isAlive, type ProcessRef, processRef, signal, startDetached } from "../../../../src/base/process/process.ts";
import { consistently, eventually } from "../../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "child-daemon-"));
after(() => rmSync(dir, { recursive: true, force: true }));
const logFile = join(dir, "log");

/** Supervises a command. `started` lists every process that was launched. */
function supervise(command: readonly string[], more: Partial<ProcessSupervisorOptions> = {}) {
  const started: ProcessRef[] = [];
  const daemon: ProcessSupervisor = new ProcessSupervisor({
    name: "it",
    stopTimeoutMs: 300,
    clock: systemClock,
    log: nullLogger,
    start: () => void daemon.launch(command, { logFile }, (process) => started.push(process)),
    ...more,
  });
  return { daemon, started, [Symbol.asyncDispose]: () => daemon.stop() };
}

test("a process that exits is restarted until the supervisor stops", async () => {
  let back = 0;
  await using one = supervise(["sleep", "100"], { restarted: () => back++ });
  await one.daemon.start();
  for (const round of [1, 2]) {
    const [process] = one.started.slice(-1);
    assert.ok(process && one.daemon.pid === process.pid);
    signal(process, "SIGKILL");
    await eventually("it has restarted", () => back === round);
  }
  await one.daemon.stop();
  await consistently("nothing is restarted", () => one.started.length === 3, 500);
  assert.deepEqual(one.started.map(isAlive), [false, false, false]);
});

test("a process is not restarted if the owner declines", async () => {
  let asked = 0;
  await using one = supervise(["sleep", "100"], { shouldRestart: () => ++asked === 0 });
  await one.daemon.start();
  for (const process of one.started) signal(process, "SIGKILL");
  await eventually("its exit is detected", () => asked === 1);
  await consistently("nothing is restarted", () => one.started.length === 1, 300);
  assert.equal(one.daemon.pid, undefined);
});

test("an adopted process is replaced when it exits, and restart launches a new one", async () => {
  await using one = supervise(["sleep", "100"]);
  const earlier = startDetached(["sleep", "100"], logFile);
  one.daemon.adopt(earlier);
  assert.equal(one.daemon.pid, earlier.pid);
  signal(earlier, "SIGKILL");
  await eventually("it is replaced", () => one.started.length === 1);
  await one.daemon.restart();
  assert.deepEqual(one.started.map(isAlive), [false, true]);
});

test("a process that ignores SIGTERM is killed", async () => {
  await using one = supervise(["sh", "-c", "trap '' TERM; echo ready; while :; do sleep 0.1; done"]);
  await one.daemon.start();
  await eventually("it ignores the signal", () => readFileSync(logFile, "utf8").includes("ready"));
  await one.daemon.stop();
  assert.deepEqual(one.started.map(isAlive), [false]);
});

test("a failed start leaves nothing running and reports the cause", async () => {
  const refuse = () => {
    throw new Error("it does not answer");
  };
  let process: ProcessRef | undefined;
  await using one: { daemon: ProcessSupervisor } & AsyncDisposable = supervise([], {
    start: () => {
      const { pid } = one.daemon.launch(["sleep", "100"], { logFile }, () => {});
      process = processRef(pid ?? 0);
      refuse();
    },
  });
  await assert.rejects(one.daemon.start(), /it does not answer/);
  assert.ok(process && !isAlive(process));

  await using lost: { daemon: ProcessSupervisor } & AsyncDisposable = supervise([], {
    start: () => void lost.daemon.launch(["sleep", "100"], { logFile }, refuse),
  });
  await assert.rejects(lost.daemon.start(), /it does not answer/);
  await using missing = supervise(["/no/such/program"]);
  await assert.rejects(missing.daemon.start(), /it exited immediately after it was started/);
});
