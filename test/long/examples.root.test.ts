/** The clustered stacks of docs/examples, unchanged, through a release and the loss of their leader's node. */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { deploy, stacks, whole } from "../support/applications/stacks.ts";
import { startSwarm } from "../support/applications/swarm.ts";
import { cable } from "../support/faults.ts";
import { whyNoTraefik } from "../support/traefik.ts";
import { eventually } from "../support/wait.ts";

for (const name of ["patroni", "redis", "web"] as const) {
  const skip = name === "web" && whyNoTraefik();
  test(`${name}.yml serves after a release, without its leader's node, and when that returns`, { skip }, async () => {
    const stack = stacks[name];
    await using swarm = await startSwarm("examples", "10.234.20.0/24", "skein");
    const client = await deploy(swarm, stack);

    await swarm.update(stack.service, await swarm.pushRelease(stack.image, 1));
    const leader = await whole(swarm, stack);
    const early = client.requests();
    await client.served();

    cable(swarm.lab, leader, false);
    await client.served();
    // A node that returns earlier keeps its task.
    if (name === "web")
      await eventually("the task is replaced", async () => {
        const hosts = await Promise.all((await swarm.runningTasks(stack.service)).map(swarm.hostOfTask));
        return hosts.filter((host) => host !== leader).length === 3;
      });
    cable(swarm.lab, leader, true);
    assert.notEqual(await whole(swarm, stack), leader);
    await client.served();

    // Redis replicates asynchronously, so it may lose what it acknowledged just before its node was lost.
    assert.deepEqual(await client.lost(name === "redis" ? early : client.requests()), []);
  });
}

test("a Redis master that does not wait for Sentinel's failover loses no write in a release", async () => {
  const example = readFileSync(stacks.redis.file, "utf8");
  const withoutWait = example.replace(/\[ .* \|\| break/, "break");
  assert.notEqual(withoutWait, example);
  const stack = { ...stacks.redis, file: join(mkdtempSync(join(tmpdir(), "redis-")), "redis.yml") };
  writeFileSync(stack.file, withoutWait);
  await using swarm = await startSwarm("examples", "10.234.20.0/24", "skein");
  const client = await deploy(swarm, stack);
  const master = await whole(swarm, stack);

  await swarm.update(stack.service, await swarm.pushRelease(stack.image, 1));
  assert.equal(await whole(swarm, stack), master);
  await client.served();
  assert.deepEqual(await client.lost(client.requests()), []);
});
