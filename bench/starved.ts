/**
 * A Skein swarm and a Docker swarm, each of three managers and a worker, on one machine that is starved of CPU and disk, with no
 * other fault. Counts restarted tasks, nodes marked as down and changes of leader.
 * Root. `npm run bench -- starved [minutes] [busy processes]`, default 10 and 50.
 */
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { loadavg } from "node:os";
import { setTimeout as delay } from "node:timers/promises";
import { TestLab } from "../test/support/lab.ts";
import { newerDocker } from "../test/support/newer-docker.ts";
import { median } from "./support/rows.ts";
import { eventually } from "../test/support/wait.ts";

const minutes = Number(process.argv[2] ?? 10);
const busy = Number(process.argv[3] ?? 50);
const names = ["m1", "m2", "m3", "w1"];
const REPLICAS = 8;
process.env.SKEIN_LAB_OFFLINE = "1";
process.env.SKEIN_LAB_DOCKERD = newerDocker();

const tasksOf = async (lab: TestLab) =>
  (await lab.ok("m1", "service", "ps", "idle", "--format", "{{.CurrentState}}")).split("\n");

async function deploy(lab: TestLab): Promise<void> {
  const { address } = lab.host("m1");
  await lab.ok("m1", "swarm", "init", "--advertise-addr", address, "--task-history-limit", "100");
  for (const host of names.slice(1)) {
    const token = await lab.ok("m1", "swarm", "join-token", "-q", host === "w1" ? "worker" : "manager");
    await lab.ok(host, "swarm", "join", "--token", token, `${address}:2377`);
  }
  const service = ["--name", "idle", "--replicas", String(REPLICAS), "--init", "skein/box", "sleep", "1d"];
  await lab.ok("m1", "service", "create", "-d", "--no-resolve-image", ...service);
  const isUp = async () => (await tasksOf(lab)).filter((state) => state.startsWith("Running")).length === REPLICAS;
  await eventually("all tasks run", isUp, 120_000);
}

/** The lines that each engine logs for a node that is down, and for a new leader. */
const patterns = {
  down: /node is down|marked as down|heartbeat expiration/g,
  leader: /this manager leads the swarm|became leader at term/g,
};

async function counts(lab: TestLab): Promise<number[]> {
  const logs = names.map((host) => readFileSync(lab.host(host).logFile, "utf8")).join("");
  const tasks = await eventually("a manager responds", () => tasksOf(lab).catch(() => undefined), 120_000);
  return [tasks.length, logs.match(patterns.down)?.length ?? 0, logs.match(patterns.leader)?.length ?? 0];
}

await using skein = await TestLab.up("stsk", "10.246.1.0/24", { names });
await using docker = await TestLab.up("stdo", "10.246.2.0/24", { names, dockerd: names });
const labs = [skein, docker];
for (const lab of labs) await deploy(lab);
const before = await Promise.all(labs.map(counts));

// On the disk that the engines use.
const scratch = mkdtempSync("/var/tmp/skein-starved-");
const loops = [
  "while :; do :; done",
  "while :; do /bin/true; done",
  "while :; do head -c 20M /dev/urandom | gzip >/dev/null; done",
  "while :; do :; done",
  'while :; do dd if=/dev/zero of="$0" bs=1M count=64 conv=fsync status=none; done',
];
const load = Array.from({ length: busy }, (_, index) =>
  spawn("timeout", [`${minutes}m`, "sh", "-c", loops[index % loops.length] ?? "", `${scratch}/${index}`], {
    stdio: "ignore",
  }),
);
const samples: number[] = [];
while (load.some(({ exitCode, signalCode }) => exitCode === null && signalCode === null)) {
  await delay(5_000);
  samples.push(loadavg()[0] ?? 0);
}
rmSync(scratch, { recursive: true });

console.log(
  `${minutes} min at a median load of ${median(samples).toFixed(0)}, at most ${Math.max(...samples).toFixed(0)}`,
);
for (const [index, lab] of labs.entries()) {
  const [restarts, down, leaders] = (await counts(lab)).map((count, at) => count - (before[index]?.[at] ?? 0));
  const engine = lab === skein ? "Skein" : "Docker";
  console.log(`${engine}: ${restarts} tasks restarted, ${down} nodes marked as down, ${leaders} changes of leader`);
}
