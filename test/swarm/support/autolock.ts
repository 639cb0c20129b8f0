/** Takes a node through every change of role in a swarm with autolock, and checks each key that it writes. */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Cluster, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { hasLockedKeys } from "../../../src/swarm/ca/files.ts";
import { despiteErrors, eventually } from "../../support/wait.ts";
import type { NodeProcess } from "./node-process.ts";

export async function checkRoleChanges(host: NodeProcess, manager: NodeProcess, third: NodeProcess): Promise<void> {
  host.unlockKey = await manager.ask("unlockKey");
  const joinAs = async (role: "worker" | "manager", joining = host) => {
    const joinToken = (await manager.ask<Cluster>("cluster")).rootCa?.joinTokens?.[role];
    const joined = joining.ask("join", { remoteAddrs: [manager.addr], joinToken });
    await joined.catch((error) => assert.match(error.message, /in the background/));
    return (await joining.local()).nodeId;
  };
  const setRole = (desiredRole: NodeRole) => manager.insist("setRole", { id, desiredRole });
  const assertRole = async (step: string, isManager: boolean) => {
    const hasRole = async () =>
      (await host.local()).isManager === isManager &&
      (isManager ? await host.ask("write") : !existsSync(join(host.stateDir, "etcd")));
    await eventually(step, despiteErrors(hasRole));
    assert.deepEqual(await host.ask("exposedKeys"), [], step);
    assert.equal(hasLockedKeys(host.stateDir), isManager, step);
  };

  let id = await joinAs("manager");
  await assertRole("a join as manager", true);
  assert.notEqual(await host.ask("lockedWrites"), 0);
  await setRole(NodeRole.WORKER);
  await assertRole("a demotion", false);
  await host.ask("leave");
  id = await joinAs("worker");
  await setRole(NodeRole.MANAGER);
  await assertRole("a promotion", true);
  await setRole(NodeRole.WORKER);
  await assertRole("a second demotion", false);

  await host.ask("arm", { at: "rename swarm/certificates/swarm-node.key", isPowerLoss: false });
  await setRole(NodeRole.MANAGER);
  await eventually("the crash", host.crashedAt);
  await host.restartLocked();
  assert.equal((await host.local()).state, "locked");
  // The node unlocks with the key of its promotion, and stores the data keys under the current one.
  for (const autoLockManagers of [false, true]) await manager.insist("update", { autoLockManagers });
  await host.ask("unlock", host.unlockKey);
  host.unlockKey = await manager.ask("unlockKey");
  await assertRole("an interrupted promotion", true);

  await joinAs("manager", third);
  await third.insist("write");
  await host.stop();
  const stored = () => manager.ask<Node>("node", id);
  await setRole(NodeRole.WORKER);
  await eventually("its member is removed", async () => (await stored()).role === NodeRole.WORKER);
  await setRole(NodeRole.MANAGER);
  await eventually("it is promoted", async () => (await stored()).role === NodeRole.MANAGER);
  await host.restart();
  await assertRole("a demotion and a promotion while it was down", true);
  assert.match((await host.ask<string[]>("log")).join(), /removed this node's etcd member/);
}
