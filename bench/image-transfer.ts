/**
 * The time from a built image to a running task on each of three workers: fetched from the manager, against a push to a
 * registry on the manager and a pull by each worker. Needs root.
 * Usage: `npm run bench -- image-transfer [MEGABYTES] [ROUNDS]`; the defaults are 200 and 5.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { dockerOk } from "../src/lab/docker.ts";
import { hostOf } from "../src/lab/lab.ts";
import { TestLab } from "../test/support/lab.ts";
import { startRegistry } from "../test/support/registry.ts";
import { inTurns, median, timed } from "./support/rows.ts";
import { eventually } from "../test/support/wait.ts";

process.env.SKEIN_LAB_OFFLINE = "1";
const [megabytes = 200, rounds = 5] = process.argv.slice(2).map(Number);
const workers = ["worker-1", "worker-2", "worker-3"];
const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));
await using _ = { [Symbol.asyncDispose]: async () => rmSync(scratch, { recursive: true }) };
await using lab = await TestLab.up("imbench", "10.167.0.0/24", { hosts: 4 });
await lab.swarm();
const { host, state } = hostOf(lab.lab, "manager");
await using registry = await startRegistry({ scratch, state }, 5000, { address: host.address });
const manager = (...args: string[]) => dockerOk(host, args, { timeoutMs: 300_000 });

/** Four layers of new random data, which no compression shrinks and no node has. */
async function makeImage(name: string): Promise<void> {
  for (let layer = 0; layer < 4; layer++) {
    const fill = `head -c ${megabytes * 250_000} /dev/urandom > /data${layer}`;
    await manager("run", "--name", "fill", "--network=none", layer === 0 ? "skein/box" : name, "sh", "-c", fill);
    await manager("commit", "fill", name);
    await manager("rm", "fill");
  }
}

async function measure(name: string, isPushed: boolean): Promise<number> {
  await makeImage(name);
  const ms = await timed(async () => {
    if (isPushed) await manager("push", "-q", name);
    const placement = ["--mode", "global", "--constraint", "node.role==worker"];
    await manager(
      "service",
      "create",
      "-d",
      "--name",
      "app",
      ...placement,
      "--stop-signal",
      "KILL",
      name,
      "sleep",
      "1000",
    );
    for (;;) {
      const states = await manager("service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", "app");
      if (/Rejected|Failed/.test(states)) throw new Error(states);
      if (states.match(/^Running/gm)?.length === workers.length) return;
      await delay(100);
    }
  });
  await manager("service", "rm", "app");
  for (const node of ["manager", ...workers]) {
    await eventually("the task is removed", async () => (await lab.ok(node, "ps", "-aq")) === "");
    await lab.try(node, "rmi", name);
    await lab.ok(node, "image", "prune", "-f");
  }
  return ms;
}

const [direct, pushed] = await inTurns(
  rounds,
  () => measure("app", false),
  () => measure(`${registry.address}/app`, true),
);
const shown = (samples: number[]) =>
  `${Math.round(median(samples))} ms [${Math.round(Math.min(...samples))}–${Math.round(Math.max(...samples))}]`;
console.log(`${megabytes} MB to three workers, from the manager: ${shown(direct)}`);
console.log(`${megabytes} MB to three workers, push and pull:    ${shown(pushed)}`);
console.log(`ratio ${(median(direct) / median(pushed)).toFixed(2)}, goal ≤ 1`);
