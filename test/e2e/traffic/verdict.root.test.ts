/** Bad releases of a single replica, as `skein wait` reports them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WaitReport } from "../../../src/cli/wait.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { useLab } from "./lab.ts";

test("releases that cannot start stop nothing, and skein wait says why", async () => {
  const lab = await useLab();
  await lab.swarm();
  const quietly = ["--detach", "--no-resolve-image"];
  const update = async (...args: string[]) => {
    const { code, stderr } = await lab.try("manager", "service", "update", ...quietly, ...args, "app");
    assert.equal(code, 0, stderr);
    return stderr;
  };
  const wait = (...args: string[]) =>
    runCommand(["bin/skein", "wait", "-H", `unix://${lab.host("manager").socket}`, ...args]);
  const tasks = () => lab.ok("manager", "service", "ps", "--quiet", "--filter", "desired-state=running", "app");
  const options = ["--init", "--update-monitor=1s", "--rollback-monitor=1s", "--update-failure-action=rollback"];
  await lab.ok("manager", "service", "create", ...quietly, ...options, "--name=app", "alpine", "sleep", "600");
  assert.equal((await wait("app")).code, 0);
  const before = await tasks();

  await update("--mount-add=type=bind,src=/no/such/source,dst=/data");
  const unmounted = await wait("app");
  assert.equal(unmounted.code, 1);
  assert.match(
    unmounted.stdout,
    /rolled back\n {2}Reason: .*bind source path does not exist.*\n {2}Serving now: 1 task/,
  );

  assert.match(await update("--reserve-memory=90000G"), /cannot proceed: no suitable node/);
  const blocked = await wait("app", "--timeout=1s", "--json");
  const { result }: WaitReport = JSON.parse(blocked.stdout);
  assert.deepEqual([blocked.code, result, await tasks()], [1, "timeout", before]);
  await lab.ok("manager", "service", "rollback", "--detach", "app");

  await update("--update-monitor=1m", "--env-add=TOKEN=hunter2", "--args", "sh -c 'echo $TOKEN; echo second; exit 2'");
  const crashed = await wait("app");
  assert.equal(crashed.code, 1, crashed.stdout);
  assert.match(
    crashed.stdout,
    /Last lines of task \w+:\n {4}\[redacted\]\n {4}second\n {2}Whole log: .*\n {2}Serving now: 1 task of an earlier/,
  );
  assert.equal(crashed.stdout.split("second").length, 2, "the output is printed once");

  assert.match((await wait("ap")).stderr, /no stack or service is named ap/);
  assert.match((await wait("app", "--timeout=soon")).stderr, /expected a duration/);
});
