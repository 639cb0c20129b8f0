/**
 * How the cost of a rolling update grows with the number of tasks on the network: the CPU time of three Skein daemons per
 * replaced task, ten at a time, for a service of 30 replicas and one of 300. Needs root.
 */
import { setTimeout as delay } from "node:timers/promises";
import { hostOf } from "../src/lab/lab.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { usageOf } from "./support/process.ts";
import { eventually } from "../test/support/wait.ts";

const SIZES = [30, 300] as const;
const TIMEOUT_MS = 30 * 60_000;
const POLL_INTERVAL_MS = 2_000;

await using lab = await TestLab.up("rolling", "10.74.12.0/24", { names: ["manager", "worker-1", "worker-2"] });
await lab.swarm();
const docker = (...args: string[]) => lab.ok("manager", ...args);
const daemonsMs = () =>
  lab.lab.spec.hosts.reduce((sum, { name }) => sum + usageOf(hostOf(lab.lab, name).state.daemon?.pid ?? 0).cpuMs, 0);

/** Polls one small object, because listing tasks would itself cost more as their number grows. */
async function until(what: string, holds: (service: ServiceProgress) => boolean): Promise<void> {
  const check = async () => {
    await delay(POLL_INTERVAL_MS);
    const [service] = JSON.parse((await ask(lab.host("manager"), "GET", "/services?status=true")).text);
    return holds(service);
  };
  await eventually(what, check, TIMEOUT_MS);
}

interface ServiceProgress {
  readonly ServiceStatus: { readonly RunningTasks: number };
  readonly UpdateStatus?: { readonly State: string };
}

await docker("network", "create", "-d", "overlay", "--subnet", "10.200.0.0/16", "net");
const options = ["--detach", "--no-resolve-image", "--network", "net", "--stop-signal", "SIGKILL"];
await docker("service", "create", "--name", "web", ...options, "--replicas", "0", "alpine", "sleep", "100000");
const perTask: number[] = [];
for (const size of SIZES) {
  await docker("service", "scale", "--detach", `web=${size}`);
  await until(`${size} tasks run`, ({ ServiceStatus }) => ServiceStatus.RunningTasks === size);
  const [before, began] = [daemonsMs(), performance.now()];
  await docker("service", "update", "--detach", "--force", "--update-parallelism=10", "--update-monitor=100ms", "web");
  await until("the update is complete", ({ UpdateStatus }) => UpdateStatus?.State === "completed");
  perTask.push((daemonsMs() - before) / size);
  const seconds = (performance.now() - began) / 1000;
  console.log(`${size} tasks: ${perTask.at(-1)?.toFixed(0)} ms of CPU time per task, ${seconds.toFixed(0)} s in all`);
}
const [few = 0, many = 0] = perTask;
console.log(`ratio: ${(many / few).toFixed(2)}; the goal is ≤ 1.2`);
