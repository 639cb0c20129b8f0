/** A project's history, and its rollback from a client that has no project files. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { callStack } from "../../../src/base/stacks/running.ts";
import { LabProject } from "../../support/compose-project.ts";
import { Load } from "../../support/load.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

test("a laptop without the project takes a site back two releases under load, and no request fails", async () => {
  const lab = await useLab();
  await lab.swarm();
  const web = {
    build: { dockerfile_inline: "FROM busybox\nCOPY built /www/" },
    init: true,
    command: ["sh", "-c", 'cd /www; { cat built /run/secrets/key; echo "$$WORD"; } >index.html; exec httpd -f'],
    environment: ["WORD"],
    secrets: ["key"],
    ports: ["8482:80"],
    deploy: { replicas: "$REPLICAS", update_config: { monitor: "1s" } },
  };
  const compose = { services: { web }, secrets: { key: { file: "./key" } } };
  await using project = await LabProject.create(lab, "back", { "compose.yaml": compose }, { isLaptop: true });
  for (const number of [1, 2, 3]) {
    const variables = `WORD=word${number}\nREPLICAS=${number === 3 ? 2 : 1}`;
    project.write({ ".env": variables, built: `image${number} `, key: `key${number} ` });
    await project.deploy("--yes");
  }
  const page = async () => (await lab.in("manager", "curl", "-sm9", "127.0.0.1:8482")).stdout;
  assert.equal(await page(), "image3 key3 word3\n");
  for (const file of ["compose.yaml", ".env", "built", "key"]) rmSync(join(project.directory, file));
  // Only the history refers to the first image now. Other files of this lab need the images without the label.
  for (const { name } of lab.lab.spec.hosts) {
    await lab.ok(name, "container", "prune", "--force");
    await lab.ok(name, "image", "prune", "--all", "--force", "--filter=label=com.docker.compose.project=back");
  }

  const targets = lab.lab.spec.hosts.map(({ address }) => `${address}:8482`);
  await using load = new Load({ targets, keepAlive: 0, fresh: 6, timeoutMs: 30_000 });
  load.pace(50);
  const moreRequests = async () => {
    const { requests } = await load.count();
    await eventually("100 more requests", async () => (await load.count()).requests > requests + 100);
  };
  await moreRequests();
  const output = await project.shell("skein rollback back 1 --yes");
  await moreRequests();
  assert.deepEqual((await load.stop()).failures, []);
  assert.match(output, /restore +secret back_key\n.*variable WORD: changed.*back is ready/s);
  assert.doesNotMatch(output, /word\d|key\d/);
  assert.equal(await page(), "image1 key1 word1\n");
  // The last replaced task counts until it has drained.
  const replicas = () => project.shell("docker stack services --format '{{.Replicas}}' back");
  await eventually("two replicas remain", async () => (await replicas()) === "2/2\n");
  assert.match(
    await project.shell("skein releases back"),
    /\n4 .*@.* web +ready, rollback to 1\n3 .*ready, rolled back\n2 .*ready, rolled back\n1 .* ready\n$/,
  );
});

test("after a rollback, only a request by name runs the withdrawn migration", async () => {
  const lab = await useLab();
  await lab.swarm();
  const common = { image: "busybox", init: true, volumes: ["data:/data"], environment: ["VERSION"] };
  const stackName = '{{index .Service.Labels "com.docker.stack.namespace"}}';
  const services = {
    migrate: { ...common, command: ["sh", "-c", "echo $$VERSION >>/data/runs"] },
    app: {
      ...common,
      command: "sleep 9999",
      depends_on: { migrate: { condition: "service_completed_successfully" } },
      environment: ["VERSION", `SERIES=${stackName}-{{.Service.Labels.tier}}`],
      deploy: { labels: { tier: "web" }, update_config: { monitor: "1s" } },
    },
  };
  await using project = await LabProject.create(lab, "undone", { "compose.yaml": { services, volumes: { data: {} } } });
  for (const version of [1, 2]) {
    project.write({ ".env": `VERSION=${version}` });
    await project.deploy("--yes");
  }
  // A client that is killed after its last change has begun a release, and saved nothing.
  const target = { kind: "unix", path: lab.host("manager").socket } as const;
  const request = (method: string, path: string, body?: object) => callStack(target, "undone", { method, path, body });
  await request("POST", "lock", { id: "killed", user: "ci", action: "deploy", step: "take" });
  await request("POST", "releases", { lock: "killed" });
  await request("DELETE", "lock?id=killed");
  await project.deploy("--yes");
  assert.match(await project.shell("skein releases undone"), /\n4 .* ready\n3 .* interrupted, not restorable\n/);
  await project.shell("skein rollback undone 1 --yes");
  const state = () => project.shell(`skein compose run --rm app sh -c 'echo $SERIES $VERSION $(cat /data/runs)'`);
  await project.shell("skein compose restart");
  assert.equal(await state(), "undone-web 1 1 2\n");
  await project.shell("skein compose start migrate");
  assert.equal(await state(), "undone-web 1 1 2 2\n");
  await project.shell("skein logs --since 7d undone");
  await project.shell("skein compose down --volumes --yes");
});
