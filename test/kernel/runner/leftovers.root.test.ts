/**
 * An interrupted or killed run leaves nothing behind. The inner run executes this file, which then creates resources
 * and waits.
 */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { isAlive, parentOf, processRef } from "../../../src/base/process/process.ts";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { leftoverCgroups } from "../../../src/lab/cgroup.ts";
import { removeLeftovers } from "../../runner/leftovers.ts";
import { outside } from "../../support/external-resources.ts";
import { eventually, HANG_TIMEOUT_MS, hold } from "../../support/wait.ts";
import { bench } from "../../unit/runtime/support.ts";

async function makeAndWait(report: string): Promise<void> {
  const b = await bench();
  const netns = `left-${process.pid}`;
  outside("netns", netns);
  execFileSync("ip", ["netns", "add", netns]);
  const paused = await b.runtime.start(b.spec("paused", ["sleep", "1000"]));
  await b.runtime.pause("paused");
  const shim = parentOf(paused.pid) ?? 0;
  const containerd = Number(readFileSync(`${b.dir}/run/containerd/containerd.pid`, "utf8"));
  const socket = JSON.parse(readFileSync(`/proc/${shim}/cwd/bootstrap.json`, "utf8")).address.replace("unix://", "");
  const processes = [process.pid, containerd, shim, paused.pid].map(processRef);
  const paths = [tmpdir(), `/run/netns/${netns}`, socket];
  writeFileSync(`${report}.new`, JSON.stringify({ processes, paths, cgroup: b.cgroupParent }));
  renameSync(`${report}.new`, report);
  await hold("the outer test interrupts this one", 5 * HANG_TIMEOUT_MS);
}

/** Returns the inner run and a function that reports which of its resources exist. */
async function startRun(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "l"));
  t.after(() => removeTree(dir));
  const report = join(dir, "report");
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const run = spawn(process.execPath, [join(import.meta.dirname, "../../run.ts"), "kernel/runner/leftovers."], {
    env: { ...env, LEFTOVERS_REPORT: report },
    stdio: "ignore",
  });
  t.after(() => run.kill());
  await eventually("the run has created its resources", async () => existsSync(report));
  const { processes, paths, cgroup } = JSON.parse(readFileSync(report, "utf8"));
  const left = () => [
    ...processes.filter(isAlive),
    ...paths.filter(existsSync),
    ...leftoverCgroups(cgroup).slice(0, 1),
  ];
  assert.equal(left().length, 8);
  return { run, left };
}

const report = process.env.LEFTOVERS_REPORT;
if (report) test("makes things and waits", () => makeAndWait(report));
else {
  test("an interrupted run removes its own resources and no others", async (t) => {
    const [one, other] = await Promise.all([startRun(t), startRun(t)]);
    one.run.kill("SIGINT");
    assert.deepEqual(await once(one.run, "exit"), [130, null]);
    assert.deepEqual(one.left(), []);
    assert.equal(other.left().length, 8);
    other.run.kill("SIGTERM");
    assert.deepEqual(await once(other.run, "exit"), [143, null]);
    assert.deepEqual(other.left(), []);
  });

  test("the next run cleans up after one that was killed", async (t) => {
    const { run, left } = await startRun(t);
    run.kill("SIGKILL");
    await once(run, "exit");
    await removeLeftovers();
    assert.deepEqual(left(), []);
  });
}
