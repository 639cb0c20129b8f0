/** `skein compose` with a service whose data is on a worker. `long/daily-commands` has the other cases. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LabProject } from "../../support/compose-project.ts";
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
