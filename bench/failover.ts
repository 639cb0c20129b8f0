import { cable } from "../test/support/faults.ts";
import { TestLab } from "../test/support/lab.ts";
import { ManagerLab } from "../test/support/manager-lab.ts";
import { eventually } from "../test/support/wait.ts";
import { newerDocker } from "../test/support/newer-docker.ts";

process.env.SKEIN_LAB_OFFLINE = "1";
const isDocker = process.argv[2] === "docker";
if (isDocker) process.env.SKEIN_LAB_DOCKERD = newerDocker();
const LAB = ["benchfo", "10.69.1.0/24"] as const;

async function measure(what: string, isReached: () => Promise<boolean>): Promise<void> {
  const began = performance.now();
  await eventually(what, isReached);
  console.log(`${((performance.now() - began) / 1000).toFixed(1)} s until ${what}`);
}

{
  await using lab = await TestLab.up(...LAB, isDocker ? { dockerd: ["manager", "worker-1", "worker-2"] } : {});
  await lab.swarm();
  const docker = (...args: string[]) => lab.ok("manager", ...args);
  const startBox = (host: string, name: string) =>
    lab.ok(host, "run", "-dt", "--name", name, "--network=net", "skein/box");
  await docker("network", "create", "--driver=overlay", "--attachable", "net");
  await docker("service", "create", "--name=web", "--replicas=3", "--network=net", "skein/hello");
  await startBox("manager", "box");
  const pin = await docker("inspect", "--format={{.NetworkSettings.SandboxKey}}", "box");
  const resolve = async (name: string) =>
    (await lab.in("manager", "nsenter", `--net=${pin}`, "dig", "+short", "@127.0.0.11", name)).stdout
      .split("\n")
      .filter(Boolean);

  await startBox("worker-1", "far");
  await measure("a started container's name resolves on another host", async () => (await resolve("far")).length > 0);
  await lab.ok("worker-1", "kill", "far");
  await measure("a killed container's name is gone", async () => (await resolve("far")).length === 0);

  const task = await lab.ok("worker-2", "ps", "--quiet");
  const networks = JSON.parse(await lab.ok("worker-2", "inspect", "--format={{json .NetworkSettings.Networks}}", task));
  const tasks = await resolve("tasks.web");
  cable(lab, "worker-2", false);
  await Promise.all([
    measure(
      "a lost task is removed from DNS",
      async () => !(await resolve("tasks.web")).includes(networks.net.IPAddress),
    ),
    measure("its replacement is in DNS", async () => (await resolve("tasks.web")).some((one) => !tasks.includes(one))),
  ]);
}

if (isDocker) process.exit();
await using lab = await ManagerLab.start(...LAB);
await lab.initManagers();
const { leader, followers } = await lab.healthy();
cable(lab, leader, false);
await measure("another manager leads", async () => {
  const statuses = await lab.statuses(followers[0]);
  return followers.some((name) => statuses[name] === "Leader");
});
