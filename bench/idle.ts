/**
 * The CPU usage of idle engines, compared with this machine's Docker Engine during the same minutes. Needs root.
 * Usage: `npm run bench -- idle [swarm] [containers]`; the default is both.
 */
import { setTimeout as delay } from "node:timers/promises";
import { inParallel } from "../src/base/async.ts";
import { hostOf } from "../src/lab/lab.ts";
import { soonStable, TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { row } from "./support/rows.ts";
import { engineShare } from "./support/usage.ts";

const WARM_UP_MS = 60_000;
/** A multiple of both engines' periodic work, which runs every 30 or 60 s. */
const SAMPLE_MS = 60_000;
const SAMPLES = 3;
const CONTAINERS = 130;
const PUBLISHING = 100;

const selection = process.argv.slice(2);
const isSelected = (word: string) => selection.length === 0 || selection.includes(word);

/** Returns the samples of a host, in percent of one CPU. */
async function sample(lab: TestLab): Promise<(host: string) => number[]> {
  await delay(WARM_UP_MS);
  const samples = new Map(lab.lab.spec.hosts.map(({ name }): [string, number[]] => [name, []]));
  for (let n = 0; n < SAMPLES; n++) {
    await Promise.all(
      [...samples].map(async ([host, own]) =>
        own.push(await engineShare(hostOf(lab.lab, host).state.init.pid, SAMPLE_MS)),
      ),
    );
  }
  return (host) => samples.get(host) ?? [];
}

/** Runs when all labs have been set up. */
type Measurement = () => Promise<void>;

/** One manager and two workers of each engine. Every host runs a task with an overlay network and a published port. */
async function swarm(held: AsyncDisposableStack): Promise<Measurement> {
  const hostsOf = (engine: string) => [1, 2, 3].map((n) => `${engine}-${n}`);
  const [ours, theirs] = [hostsOf("skein"), hostsOf("docker")];
  const lab = held.use(await TestLab.up("idle", "10.92.0.0/24", { names: [...ours, ...theirs], dockerd: theirs }));
  for (const [manager = "", ...workers] of [ours, theirs]) {
    const { address } = lab.host(manager);
    await lab.ok(manager, "swarm", "init", "--advertise-addr", address);
    const token = await lab.ok(manager, "swarm", "join-token", "-q", "worker");
    for (const worker of workers) {
      await lab.ok(worker, "swarm", "join", "--token", token, `${address}:2377`);
      if (theirs.includes(worker)) await lab.hasIngress(worker);
    }
    await lab.ok(manager, "network", "create", "-d", "overlay", "net");
    const options = ["--quiet", "--no-resolve-image", "--mode", "global", "--network", "net", "--publish", "8080:80"];
    await lab.ok(manager, "service", "create", ...options, ...soonStable, "alpine", "sleep", "100000");
  }
  return async () => {
    const of = await sample(lab);
    row("manager of three hosts", "%", of("skein-1"), of("docker-1"), "≤ 1.5");
    const workersOf = (hosts: string[]) => hosts.slice(1).flatMap(of);
    row("worker of three hosts", "%", workersOf(ours), workersOf(theirs), "≤ 1.5");
  };
}

async function containers(held: AsyncDisposableStack): Promise<Measurement> {
  const lab = held.use(
    await TestLab.up("idlefull", "10.234.14.0/24", { names: ["skein", "docker"], dockerd: ["docker"] }),
  );
  const publishing = { ExposedPorts: { "80/tcp": {} }, HostConfig: { PortBindings: { "80/tcp": [{}] } } };
  for (const host of lab.lab.spec.hosts) {
    const numbers = Array.from({ length: CONTAINERS }, (_, n) => n);
    await inParallel(numbers, 4, async (n) => {
      const body = { Image: "alpine", Cmd: ["sleep", "100000"], ...(n < PUBLISHING && publishing) };
      await ask(host, "POST", `/containers/create?name=idle${n}`, body);
      await ask(host, "POST", `/containers/idle${n}/start`);
    });
  }
  return async () => {
    const of = await sample(lab);
    row(`host with ${CONTAINERS} containers`, "%", of("skein"), of("docker"), "≤ 1");
  };
}

await using labs = new AsyncDisposableStack();
const measurements: Measurement[] = [];
if (isSelected("swarm")) measurements.push(await swarm(labs));
if (isSelected("containers")) measurements.push(await containers(labs));
await Promise.all(measurements.map((measure) => measure()));
