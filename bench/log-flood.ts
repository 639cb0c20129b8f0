/**
 * The response times of a Skein manager and a Docker manager while 4 and 12 of its containers print without pause. The
 * engines take turns. Root. `npm run bench -- log-flood [seconds per measurement]`, default 15.
 */
import { readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { TestLab } from "../test/support/lab.ts";
import { newerDocker } from "../test/support/newer-docker.ts";
import { ask } from "./support/api.ts";
import { row, timed } from "./support/rows.ts";

const seconds = Number(process.argv[2] ?? 15);
if (!(seconds > 0)) throw new Error(`${process.argv[2]} is not a number of seconds`);
process.env.SKEIN_LAB_OFFLINE = "1";
process.env.SKEIN_LAB_DOCKERD = newerDocker();

const engines = ["skein", "docker"];
await using lab = await TestLab.up("flood", "10.102.1.0/24", { names: engines, dockerd: ["docker"] });
for (const engine of engines) await lab.ok(engine, "swarm", "init", "--advertise-addr", lab.host(engine).address);

let configs = 0;
const probes: Record<string, (engine: string) => Promise<unknown>> = {
  "docker ps": (engine) => lab.ok(engine, "ps"),
  "/_ping": (engine) => ask(lab.host(engine), "GET", "/_ping"),
  "swarm write": (engine) => ask(lab.host(engine), "POST", "/configs/create", { Name: `c${configs++}`, Data: "eA==" }),
};

/** Returns the samples of each probe, and the lines that were logged per second. */
async function measure(engine: string, floods: number) {
  const host = lab.host(engine);
  const names = Array.from({ length: floods }, (_, n) => `flood-${n}`);
  for (const name of names) {
    await ask(host, "POST", `/containers/create?name=${name}`, {
      Image: "alpine",
      // All begin together, at the signal.
      Cmd: ["sh", "-c", "trap 'exec seq 1000000000' USR1; echo 0; while :; do sleep 0.1; done"],
      HostConfig: {
        NetworkMode: "none",
        LogConfig: { Type: "json-file", Config: { "max-size": "50m", "max-file": "2" } },
      },
    });
    await ask(host, "POST", `/containers/${name}/start`);
  }
  const lastLine = async (name: string) => Number.parseInt(await lab.ok(engine, "logs", "--tail", "1", name), 10);
  const signal = (which: string) =>
    Promise.all(names.map((name) => ask(host, "POST", `/containers/${name}/kill?signal=${which}`)));
  for (const name of names) while ((await lastLine(name)) !== 0) await delay(100);
  const began = performance.now();
  await signal("USR1");
  await delay(500);
  const samples = new Map(Object.keys(probes).map((name): [string, number[]] => [name, []]));
  const end = performance.now() + seconds * 1000;
  do {
    for (const [name, probe] of Object.entries(probes)) samples.get(name)?.push(await timed(() => probe(engine)));
    await delay(50);
  } while (performance.now() < end);
  await signal("KILL");
  const tookMs = performance.now() - began;
  let lines = 0;
  for (const name of names) {
    // The last line may be cut off.
    lines += Number.parseInt(await lab.ok(engine, "logs", "--tail", "2", name), 10);
    await ask(host, "DELETE", `/containers/${name}?force=1`);
  }
  return { samples, rate: lines / tookMs };
}

for (const floods of [4, 12]) {
  const [ours, theirs] = [await measure("skein", floods), await measure("docker", floods)];
  for (const [probe, samples] of ours.samples) {
    const name = `${probe}, ${floods} floods`;
    row(name, "ms", samples, theirs.samples.get(probe), "≤ 1");
  }
  row(`lines logged, ${floods} floods`, "1/ms", [ours.rate], [theirs.rate]);
}
const late = readFileSync(lab.host("skein").logFile, "utf8").match(/slow heartbeat response|this daemon stalled;/g);
console.log(`\nSkein reported ${late?.length ?? 0} late heartbeats.`);
