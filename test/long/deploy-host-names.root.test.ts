/** The host names of pinned replicas under `skein deploy`, on nodes of both engines. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const lab = await TestLab.up("hostname", "10.40.1.0/24", { hosts: 2, dockerd: ["worker-1"] });
after(() => lab[Symbol.asyncDispose]());
await lab.swarm();

/** A server that appends its host name to a file in its volume at every start. */
const app = {
  image: "busybox",
  init: true,
  restart: "always",
  command: ["sh", "-c", "hostname >>/data/names; exec sleep 9999"],
  volumes: ["data:/data"],
};

async function namesAfter(starts: number, host: string, project: string): Promise<string[]> {
  const read = ["run", "--rm", "--network=none", `--volume=${project}_data:/data`, "busybox", "cat", "/data/names"];
  let names: string[] = [];
  await eventually(`${starts} starts`, async () => {
    names = (await lab.try(host, ...read)).stdout.split("\n").filter(Boolean);
    return names.length >= starts;
  });
  return [...new Set(names)];
}

const crash = async (host: string, project: string) =>
  lab.ok(host, "kill", await lab.ok(host, "ps", "--quiet", `--filter=name=${project}_app`));

test("the name of Compose's container outlasts a crash, an update and the removal of the stack", async () => {
  const file = (more = {}) => ({ "compose.yaml": { services: { app: { ...app, ...more } }, volumes: { data: {} } } });
  await using project = await LabProject.create(lab, "queue", file());
  await project.shell("docker compose up --detach");
  const names = await namesAfter(1, "manager", "queue");
  await project.leaveCompose();
  assert.match(await project.deploy("--yes"), new RegExp(`keeps the host name that it had under Compose: ${names}`));
  await project.shell("docker compose rm --force");
  assert.match(await project.deploy(), /Nothing needs to change/);
  await crash("manager", "queue");
  assert.deepEqual(await namesAfter(3, "manager", "queue"), names);

  project.write(file({ environment: { RELEASE: "2" } }));
  await project.deploy("--yes");
  await project.shell("skein compose stop && docker stack rm queue");
  await eventually("the network is gone", async () => !(await project.shell("docker network ls")).includes("queue"));
  await project.deploy("--yes");
  assert.deepEqual(await namesAfter(5, "manager", "queue"), names);

  project.write(file({ hostname: "chosen" }));
  await project.deploy("--yes");
  assert.deepEqual(await namesAfter(6, "manager", "queue"), [...names, "chosen"]);
});

test("a replica on a Docker node keeps the name of its first task", async () => {
  const deploy = { placement: { constraints: ["node.hostname==worker-1"] } };
  const files = { "compose.yaml": { services: { app: { ...app, deploy } }, volumes: { data: {} } } };
  await using project = await LabProject.create(lab, "broker", files);
  await project.deploy("--yes");
  const names = await namesAfter(1, "worker-1", "broker");
  await crash("worker-1", "broker");
  assert.deepEqual(await namesAfter(2, "worker-1", "broker"), names);
});
