/** A node of this version locks every write of its keys under the managers of 0.7. */
import { test } from "node:test";
import { earlierCheckout, RELEASE_0_7 } from "../support/earlier-version.ts";
import { checkRoleChanges } from "../swarm/support/autolock.ts";
import { freePort } from "../swarm/support/hostile.ts";
import { NodeProcess } from "../swarm/support/node-process.ts";

const earlier = earlierCheckout(RELEASE_0_7);

test("a new manager's keys are locked in every write under earlier managers", async () => {
  await using manager = new NodeProcess(`127.0.5.1:${await freePort()}`, earlier);
  await using host = new NodeProcess(`127.0.5.2:${await freePort()}`);
  await using third = new NodeProcess(`127.0.5.3:${await freePort()}`, earlier);
  await manager.ask("init");
  await manager.insist("update", { autoLockManagers: true });
  await checkRoleChanges(host, manager, third);
});
