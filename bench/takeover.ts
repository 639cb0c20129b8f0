/**
 * How long a swarm accepts no change while its only manager goes from Docker to Skein and back. The manager is real and
 * drained; its workers run the real agent in this process, with simulated containers.
 * Root. `npm run bench -- takeover [tasks]`, default 1000. SKEIN_LAB_DOCKERD selects the `dockerd`.
 */
import assert from "node:assert/strict";
import { request } from "node:http";
import { setTimeout as delay } from "node:timers/promises";
import { TestLab } from "../test/support/lab.ts";
import { convert } from "../test/support/takeover.ts";
import { joinAs, rootOf } from "./support/join.ts";
import { IdleHost } from "./support/scale-host.ts";
import { eventually } from "../test/support/wait.ts";

const tasks = Number(process.argv[2] ?? 1000);
const [WORKERS, SERVICES, PROBE_MS] = [10, 10, 100];
assert.ok(tasks > 0 && tasks % SERVICES === 0, `the number of tasks must be a multiple of ${SERVICES}`);
process.env.SKEIN_LAB_OFFLINE = "1";

let probes = 0;

/** Whether the manager commits a change. */
function acceptsChange(socketPath: string): Promise<boolean> {
  return new Promise((resolve) => {
    const headers = { "content-type": "application/json" };
    const probe = request(
      { socketPath, method: "POST", path: "/configs/create", headers, agent: false },
      (response) => {
        response.resume();
        resolve(response.statusCode === 201);
      },
    );
    probe.on("error", () => resolve(false)).end(JSON.stringify({ Name: `probe-${probes++}`, Data: "eA==" }));
  });
}

/** The longest time between two accepted changes, in milliseconds. */
async function outageDuring(socket: string, work: Promise<unknown>): Promise<number> {
  let isDone = false;
  const done = work.finally(() => {
    isDone = true;
  });
  done.catch(() => {});
  let [last, longest] = [performance.now(), 0];
  while (!isDone) {
    if (await acceptsChange(socket)) [last, longest] = [performance.now(), Math.max(longest, performance.now() - last)];
    await delay(PROBE_MS);
  }
  await done;
  await eventually("the manager accepts a change", () => acceptsChange(socket));
  return Math.max(longest, performance.now() - last);
}

async function measure(): Promise<void> {
  await using lab = await TestLab.up("rfbench", "10.170.1.0/24", { hosts: 1, dockerd: ["manager"], images: [] });
  const docker = (...args: string[]) => lab.ok("manager", ...args);
  const { address, socket } = lab.host("manager");
  await docker("swarm", "init", "--advertise-addr", address, "--availability", "drain");
  const [addr, token] = [`${address}:2377`, await docker("swarm", "join-token", "-q", "worker")];
  const rootPem = await rootOf(addr, token);
  await Promise.all(
    Array.from({ length: WORKERS }, (_, n) => joinAs(new IdleHost(`node-${n}`), { addr, token, rootPem })),
  );
  await docker("network", "create", "-d", "overlay", "--subnet", "10.64.0.0/16", "net");
  const names = Array.from({ length: SERVICES }, (_, n) => `service-${n}`);
  for (const name of names) {
    const spec = ["--name", name, "--replicas", String(tasks / SERVICES), "--network", "net", "app"];
    await docker("service", "create", "-d", "--no-resolve-image", ...spec);
  }
  const running = async () => {
    const lines = (await docker("service", "ps", "--format", "{{.ID}} {{.CurrentState}}", ...names)).split("\n");
    return lines.flatMap((line) => /^(\w+) Running/.exec(line)?.[1] ?? []).sort();
  };
  await eventually("all tasks run", async () => (await running()).length === tasks, 300_000);
  const before = await running();
  for (const verb of ["run", "back"] as const) {
    const outage = await outageDuring(socket, convert(lab, "manager", verb));
    assert.deepEqual(await running(), before, "tasks were replaced");
    console.log(`takeover ${verb}, ${tasks} tasks: no change accepted for ${(outage / 1000).toFixed(1)} s`);
  }
}

await measure();
// The agents would reconnect forever.
process.exit(0);
