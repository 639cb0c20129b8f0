/** `skein compose` with a service whose data is on a worker. `long/daily-commands` has the other cases. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { LabProject } from "../../support/compose-project.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

test("a service is stopped cleanly, runs a one-off on its data, starts again unchanged, and is removed with its volume", async () => {
  const lab = await useLab();
  await lab.swarm();
  const db = {
    image: "busybox",
    restart: "always",
    command: ["sh", "-c", 'trap "sleep 1; echo down >>/data/log; exit" TERM; echo up >>/data/log; sleep 999 & wait'],
    volumes: ["data:/data"],
    deploy: { placement: { constraints: ["node.hostname==worker-1"] }, update_config: { monitor: "1s" } },
  };
  await using project = await LabProject.create(lab, "cold", {
    "compose.yaml": { services: { db }, volumes: { data: {} } },
  });
  assert.doesNotMatch(await project.deploy("--yes"), /Daily commands/, "the project never ran under Compose");
  const specs = () => project.shell("docker service inspect -f '{{json .Spec}} {{json .PreviousSpec}}' cold_db");
  const before = await specs();

  await project.shell("skein compose stop");
  assert.equal(await lab.ok("worker-1", "ps", "--quiet", "--filter", "name=cold_db"), "");
  const { code, stdout, stderr } = await project.tryShell(
    "echo in | skein compose run --rm db sh -c 'cat - /data/log; exit 7'",
  );
  assert.deepEqual({ code, stdout }, { code: 7, stdout: "in\nup\ndown\n" }, stderr);

  await project.shell("skein compose start");
  assert.equal(
    await project.shell("docker service ls -f name=cold --format '{{.Name}} {{.Replicas}}'"),
    "cold_db 1/1\n",
  );
  assert.equal(await specs(), before);

  const declined = await project.tryShell("skein compose down --volumes");
  assert.match(declined.stdout, /^cold_data +worker-1 +\d/m);
  assert.deepEqual([declined.code, await specs()], [1, before]);
  await project.shell("skein compose down");
  assert.equal(await lab.ok("worker-1", "ps", "--quiet", "--filter", "name=cold_db"), "");
  assert.match(await lab.ok("worker-1", "volume", "ls"), /cold_data/);
  await project.shell("skein compose down --volumes --yes");
  assert.doesNotMatch(await lab.ok("worker-1", "volume", "ls"), /cold_data/);
  assert.doesNotMatch(await project.shell("docker service ls; docker network ls; docker config ls"), /cold/);
});

test("logs outlive their tasks on a node that has none left, until the service is removed", async () => {
  const lab = await useLab();
  await lab.swarm();
  await using project = await LabProject.create(lab, "past", { "compose.yaml": { services: {} } });
  const run = "sh -c 'echo version $V; exec sleep 999'";
  await project.shell(
    `docker service create -d --no-resolve-image --init --name past --constraint node.hostname==worker-1 -e V=1 busybox ${run}`,
  );
  const logs = () => project.shell("skein logs past");
  await eventually("the first version has run", async () => /version 1/.test(await logs()));
  await project.shell("docker service update -d --no-resolve-image --env-add V=2 past");
  await eventually("the second version has run", async () => /version 2/.test(await logs()));
  const before = await logs();
  assert.match(before, /^past\.1\.(\w{12})@worker-1 \| version 1\npast\.1\.(?!\1)\w{12}@worker-1 \| version 2\n$/);

  await project.shell("docker service scale -d past=0");
  await eventually("no container is left", async () => (await lab.ok("worker-1", "ps", "-aqf", "name=past")) === "");
  assert.equal(await logs(), before);
  assert.match(await project.shell("skein logs --tail 1 past"), /^[^\n]*version 2\n$/);
  assert.equal(await project.shell("docker service logs past"), "");

  const retained = () => readdirSync(`${lab.host("worker-1").stateDir}/retained-logs`);
  assert.notDeepEqual(retained(), []);
  await project.shell("docker service rm past");
  await eventually("the logs are deleted", () => retained().length === 0);
});
