/** With autolock, no write of a manager's keys is unencrypted. `long/autolock` repeats this under the managers of 0.6. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkRoleChanges } from "./support/autolock.ts";
import { freePort } from "./support/hostile.ts";
import { NodeProcess } from "./support/node-process.ts";

test("a manager's keys are locked in every write, from the creation of the swarm through all role changes", async () => {
  await using manager = new NodeProcess(`127.0.4.1:${await freePort()}`);
  await using host = new NodeProcess(`127.0.4.2:${await freePort()}`);
  await using third = new NodeProcess(`127.0.4.3:${await freePort()}`);
  await manager.ask("initLocked");
  assert.deepEqual(await manager.ask("exposedKeys"), []);
  manager.unlockKey = await manager.ask("unlockKey");
  await manager.restartLocked();
  assert.equal((await manager.local()).state, "locked");
  await manager.ask("unlock", manager.unlockKey);
  await manager.insist("write");
  await checkRoleChanges(host, manager, third);
});
