/** A worker whose disk is full, and the recovery procedure of docs/reference/recovery.md. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fillDisk, freeDisk, onSmallDisk } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

test("a full disk is reported, an update avoids its node, and the node gets tasks again with free space", async () => {
  await using lab = await TestLab.up("meshdisk", "10.219.0.0/24", { hosts: 2 });
  await onSmallDisk(lab, "worker-1", 200);
  await lab.swarm();
  const manager = (...args: string[]) => lab.ok("manager", ...args);
  const warning = async (host: string) =>
    (await lab.ok(host, "info", "--format", "{{range .Warnings}}{{println .}}{{end}}"))
      .split("\n")
      .find((line) => line.includes("disk pressure"));
  const placement = async () =>
    (await manager("service", "ps", "--filter", "desired-state=running", "--format", "{{.Node}}", "web"))
      .split("\n")
      .sort();
  const update = async () => {
    await manager("service", "update", "--quiet", "--force", "web");
    return await placement();
  };
  await manager(
    ...["service", "create", "--quiet", "--no-resolve-image", ...soonStable, "--name", "web", "--replicas", "2"],
    ...["--stop-grace-period", "0s", "skein/box", "sleep", "1000"],
  );
  assert.deepEqual(await placement(), ["manager", "worker-1"]);
  assert.equal(await warning("worker-1"), undefined);
  const container = await lab.ok("worker-1", "ps", "--quiet");

  await fillDisk(lab, "worker-1");
  assert.match(
    await eventually("the manager warns", () => warning("manager")),
    /^WARNING: node worker-1 has disk pressure/,
  );
  assert.match((await warning("worker-1")) ?? "", /^WARNING: disk pressure on \S+: \d+ MiB free, 30 MiB needed$/);
  // The figure is from the last poll, which may have run while the disk was still filling.
  await eventually("the worker reports a full disk", async () => (await warning("worker-1"))?.includes(": 0 MiB free"));
  await eventually("the worker names what takes the space", async () =>
    /MiB are in the build cache and files outside of Skein/.test(
      await lab.ok("worker-1", "info", "-f", "{{.Warnings}}"),
    ),
  );
  assert.equal(await lab.ok("worker-1", "ps", "--quiet"), container);
  assert.deepEqual(await update(), ["manager", "manager"]);
  assert.doesNotMatch(await manager("service", "ps", "--format", "{{.CurrentState}}", "web"), /Rejected|Failed/);

  await lab.ok("worker-1", "system", "df");
  await lab.ok("worker-1", "system", "prune", "--force");
  await freeDisk(lab, "worker-1");
  await eventually("the manager's warning ends", async () => (await warning("manager")) === undefined);
  assert.equal(await warning("worker-1"), undefined);
  assert.deepEqual(await update(), ["manager", "worker-1"]);
});
