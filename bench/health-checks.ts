/**
 * The whole machine's CPU use while 60 sleeping containers each run the health check `true` every 10 s. The figure
 * includes the runtime's short-lived processes and the kernel, so only one engine runs at a time.
 */
import { setTimeout as delay } from "node:timers/promises";
import { TestLab } from "../test/support/lab.ts";
import { eventually } from "../test/support/wait.ts";
import { machineCpuMs } from "./support/cpu-steal.ts";
import { row } from "./support/rows.ts";

const CONTAINERS = 60;
const INTERVAL_MS = 10_000;
const SAMPLES = 5;

async function measure(engine: "skein" | "docker"): Promise<number[]> {
  const hosts = { names: [engine], dockerd: engine === "docker" ? [engine] : [] };
  await using lab = await TestLab.up("checks", "10.234.15.0/24", hosts);
  const check = ["--health-cmd=true", `--health-interval=${INTERVAL_MS}ms`];
  for (let n = 0; n < CONTAINERS; n++) await lab.ok(engine, "run", "-d", ...check, "alpine", "sleep", "100000");
  await eventually("all containers are healthy", async () => {
    const healthy = await lab.ok(engine, "ps", "--quiet", "--filter=health=healthy");
    return healthy.split("\n").length === CONTAINERS;
  });
  const samples: number[] = [];
  while (samples.length < SAMPLES) {
    const before = machineCpuMs();
    await delay(INTERVAL_MS);
    samples.push((100 * (machineCpuMs() - before)) / INTERVAL_MS);
  }
  return samples;
}

row(`CPU use with ${CONTAINERS} health checks`, "%", await measure("skein"), await measure("docker"), "≤ 0.5");
