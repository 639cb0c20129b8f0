/** Docker's managers leave a node down if its previous session expires while the next one registers. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { signal } from "../../src/base/process/process.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { eventually, hold } from "../support/wait.ts";

test("a worker that Docker's managers leave down registers again", async () => {
  await using lab = await TestLab.up("stuck", "10.154.0.0/24", { names: ["d1", "d2", "s"], dockerd: ["d1", "d2"] });
  await lab.swarm();
  await lab.ok("d1", "node", "promote", "d2");
  const node = (name: string, field: string) => lab.ok("d1", "node", "inspect", "--format", `{{${field}}}`, name);
  await eventually("d2 votes", async () => (await node("d2", "json .ManagerStatus")).includes('"reachable"'));
  const follower = hostOf(lab.lab, "d2").state.daemon;
  assert.ok(follower);
  await lab.ok("d1", "swarm", "update", "--dispatcher-heartbeat", "1s");

  // The time of the expiry is random, and so is the manager that the worker selects.
  const provoke = async () => {
    await killDaemon(lab, "s");
    signal(follower, "SIGSTOP");
    try {
      await Promise.all([ensureDaemon(lab, "s"), hold("the registration waits for a quorum", 4_500)]);
    } finally {
      signal(follower, "SIGCONT");
    }
    await hold("the managers store the outcome", 2_000);
    await eventually("the worker is ready", async () => (await node("s", ".Status.State")) === "ready");
    return readFileSync(lab.host("s").logFile, "utf8").includes("accepts heartbeats but shows this node as down");
  };
  await eventually("the session expires during a registration", provoke, 600_000);
});
