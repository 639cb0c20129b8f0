/** How long each engine takes to notice a disconnected host and replace its task, and Skein to elect a new leader. */
import { cable } from "../test/support/faults.ts";
import { TestLab } from "../test/support/lab.ts";
import { ManagerLab } from "../test/support/manager-lab.ts";
import { eventually } from "../test/support/wait.ts";
import { row, timed } from "./support/rows.ts";

const LAB = ["benchfo", "10.69.1.0/24"] as const;

const measure = async (what: string, isReached: () => Promise<boolean>): Promise<number> =>
  (await timed(() => eventually(what, isReached))) / 1000;

async function loseHost(engine: "skein" | "docker") {
  await using lab = await TestLab.up(
    ...LAB,
    engine === "docker" ? { dockerd: ["manager", "worker-1", "worker-2"] } : {},
  );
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
  const known = await measure(
    "a started container's name resolves on another host",
    async () => (await resolve("far")).length > 0,
  );
  await lab.ok("worker-1", "kill", "far");
  const forgotten = await measure("a killed container's name is gone", async () => (await resolve("far")).length === 0);

  const task = await lab.ok("worker-2", "ps", "--quiet");
  const networks = JSON.parse(await lab.ok("worker-2", "inspect", "--format={{json .NetworkSettings.Networks}}", task));
  const tasks = await resolve("tasks.web");
  cable(lab, "worker-2", false);
  const [removed, replaced] = await Promise.all([
    measure(
      "a lost task is removed from DNS",
      async () => !(await resolve("tasks.web")).includes(networks.net.IPAddress),
    ),
    measure("its replacement is in DNS", async () => (await resolve("tasks.web")).some((one) => !tasks.includes(one))),
  ]);
  return { known, forgotten, removed, replaced };
}

const ours = await loseHost("skein");
const theirs = await loseHost("docker");
row("a started container's name resolves on another host", "s", [ours.known], [theirs.known]);
row("a killed container's name is gone", "s", [ours.forgotten], [theirs.forgotten]);
row("time until the host's task has left DNS", "s", [ours.removed], [theirs.removed]);
row("time until its replacement is in DNS", "s", [ours.replaced], [theirs.replaced]);

await using lab = await ManagerLab.start(...LAB);
await lab.initManagers();
const { leader, followers } = await lab.healthy();
cable(lab, leader, false);
const election = await measure("another manager leads", async () => {
  const statuses = await lab.statuses(followers[0]);
  return followers.some((name) => statuses[name] === "Leader");
});
row("time until another manager leads", "s", [election]);
