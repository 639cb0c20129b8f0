/** `skein deploy` on a worker that has neither the project nor its image. `long/deploy` has the other cases. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LabProject, type ProjectFiles } from "../../support/compose-project.ts";
import { useLab } from "./lab.ts";

test("a project is built and deployed, a second deploy restarts nothing, and harmful ones are refused or wait", async () => {
  const lab = await useLab();
  await lab.swarm();
  const web = {
    build: { dockerfile_inline: "FROM busybox\nCOPY built /www/" },
    init: true,
    command: ["sh", "-c", 'cd /www; { cat built sent; echo "$$WORD"; } >index.html; exec httpd -f'],
    environment: ["WORD"],
    volumes: ["./sent:/www/sent:ro"],
    ports: ["127.0.0.1:8480:80"],
    deploy: { placement: { constraints: ["node.hostname==worker-1"] }, update_config: { monitor: "1s" } },
  };
  const files = { "compose.yaml": { services: { web } }, ".env": "WORD='pa$$word'", built: "built ", sent: "sent " };
  await using project = await LabProject.create(lab, "site", files);

  const declined = await project.tryDeploy();
  assert.equal(declined.code, 1);
  assert.match(declined.stderr, /confirm with --yes/);
  assert.match(declined.stdout, /through manager .*\nFiles: \S+compose.yaml, \S+\.env\n.*create +service site_web/s);
  assert.doesNotMatch(await project.shell("docker images; docker service ls"), /site|skein-deploy/);

  assert.match(await project.deploy("--yes"), /site is ready\nsite_web is published at 127\.0\.0\.1:8480/);
  assert.equal((await lab.in("manager", "curl", "-sm9", "127.0.0.1:8480")).stdout, "built sent pa$$word\n");
  assert.notEqual((await lab.in("worker-1", "curl", "-sm2", `${lab.host("manager").address}:8480`)).code, 0);

  const tasks = await project.taskIds();
  assert.match(await project.deploy(), /Nothing needs to change/);
  assert.deepEqual(await project.taskIds(), tasks);

  const refusal = async (changes: ProjectFiles) => {
    project.write({ ...files, ...changes });
    const { code, stderr } = await project.tryDeploy("--yes");
    assert.deepEqual([code, await project.taskIds()], [1, tasks]);
    return stderr;
  };
  const override = { services: { web: { ports: ["8482:80"] } } };
  assert.match(await refusal({ ".env": "", "compose.override.yaml": override }), /\.env for WORD.*open port 8482/s);
  const leaking = { ...web, build: { dockerfile_inline: "FROM busybox\nCOPY . /www/" }, secrets: ["word"] };
  const secrets = { word: { environment: "WORD" } };
  const leak = { "compose.yaml": { services: { web: leaking }, secrets }, "compose.override.yaml": { services: {} } };
  assert.match(await refusal(leak), /it copies \.env, which holds the swarm's secrets/);

  const slow = { ...web, command: ["sh", "-c", "sleep 9; exec httpd -f"] };
  project.write({ "compose.yaml": { services: { web: slow } } });
  assert.match(await project.deploy("--yes"), /start-first.*waiting until it listens on port 80.*site is ready/s);
});

test("a laptop's settings reach the node, and the verdict names a port that refuses connections", async () => {
  const lab = await useLab();
  await lab.swarm();
  const web = {
    image: "busybox",
    init: true,
    command: "httpd -f -p 127.0.0.1:80 -h /www",
    volumes: ["./www:/www:ro"],
    ports: ["8481:80"],
    deploy: { placement: { constraints: ["node.hostname==worker-1"] }, update_config: { monitor: "1s" } },
  };
  const files = { "compose.yaml": { services: { web } }, "www/index.html": "copied" };
  await using project = await LabProject.create(lab, "afar", files, { isLaptop: true });
  const warning = /warning: service afar_web: nothing receives connections to port 80.* listens on 127\.0\.0\.1:80/;
  assert.match(await project.deploy("--yes", `--node-directory=${project.directory}-node`), warning);
  assert.match(await project.shell("skein wait afar"), warning);
  assert.equal(await project.shell("docker exec afar_web.1 wget -qO- 127.0.0.1"), "copied");
});
