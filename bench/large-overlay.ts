/**
 * What a worker pays for an overlay network with thousands of tasks on other hosts, beside the real Docker Engine of this machine
 * as a worker of the same swarm. Those tasks are only told of (`support/fake-tasks.ts`). Root. `bin/node bench/large-overlay.ts [tasks…]`.
 */
import { Resolver } from "node:dns/promises";
import { setTimeout as delay } from "node:timers/promises";
import { openNetNs } from "../src/kernel/netns.ts";
import { hostOf } from "../src/lab/lab.ts";
import { eventually, TestLab } from "../test/support/lab.ts";
import { ask, watched } from "./support/api.ts";
import { Child } from "./support/process.ts";
import { inTurns, row, timed } from "./support/rows.ts";
import { engineMb, engineMs } from "./support/usage.ts";

const sizes = process.argv.length > 2 ? process.argv.slice(2).map(Number) : [1_000, 10_000];
/** Their addresses fit into one datagram. */
const OF_A_SERVICE = 10;
/** Containers of each worker on that network. */
const HERE = 10;
const CHANGES = 20;
const REST_MS = 1_000;
const PATIENCE_MS = 45_000;
const workers = ["skein", "docker"] as const;
type Worker = (typeof workers)[number];
type Heard = { readonly ms: number; readonly waited: number };

const names = ["manager", ...workers, "crowd"];
await using lab = await TestLab.up("wide", "10.74.11.0/24", { names, dockerd: ["docker"] });
const manager = lab.host("manager").address;
await lab.ok("manager", "swarm", "init", "--advertise-addr", manager);
const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
const attachable = ["-d", "overlay", "--attachable", "--subnet", "10.200.0.0/16"];
const networkId = await lab.ok("manager", "network", "create", ...attachable, "wide");
for (const worker of workers) {
  await lab.ok(worker, "swarm", "join", "--token", token, `${manager}:2377`);
  if (worker === "docker") await lab.hasIngress(worker);
  for (let n = 0; n < HERE; n++) {
    await lab.ok(worker, "run", "-d", "--name", `here${n}`, "--network", "wide", "alpine", "sleep", "100000");
  }
}

const initOf = (host: string) => hostOf(lab.lab, host).state.init.pid;
const both = <T>(job: (worker: Worker) => Promise<T> | T) => Promise.all([job("skein"), job("docker")]);

using outside = openNetNs(`/proc/${initOf("crowd")}/ns/net`);
await using crowd = outside.run(() => new Child("crowd.ts", [lab.host("crowd").address, manager, token, networkId]));
await crowd.ask("join");
await eventually("the crowd knows both workers", async () => (await crowd.ask("peers")) === 3);

/** Until a container of the worker is told of so many tasks of a service. */
async function told(worker: Worker, service: number, tasks: number): Promise<void> {
  const { text } = await ask(lab.host(worker), "GET", "/containers/here0/json");
  using inside = openNetNs(`/proc/${initOf(worker)}/root${JSON.parse(text).NetworkSettings.SandboxKey}`);
  const resolver = new Resolver({ timeout: 10_000, tries: 1 });
  resolver.setServers(["127.0.0.11"]);
  for (const end = performance.now() + PATIENCE_MS; performance.now() < end; await delay(5)) {
    // Its socket is made by the question.
    const { answer } = inside.run(() => ({ answer: resolver.resolve4(`tasks.service${service}`) }));
    if ((await answer.catch(() => [])).length === tasks) return;
  }
  throw new Error(`${worker} does not know ${tasks} tasks of service ${service}`);
}

let there = 0;
for (const size of sizes) {
  const beside = `${size.toLocaleString("en")} tasks elsewhere`;
  // Service by service, as fast as both take it.
  while (there < size) {
    const tasks = Array.from({ length: 10 * OF_A_SERVICE }, (_, n) => there + n);
    there += tasks.length;
    await crowd.ask(
      "tell",
      tasks.map((number) => ({ number, service: Math.floor(number / OF_A_SERVICE) })),
    );
    await both((worker) => told(worker, there / OF_A_SERVICE - 1, OF_A_SERVICE));
  }
  await delay(10 * REST_MS);

  const before = await both((worker) => engineMs(initOf(worker)));
  const changes: [Heard, Heard][] = [];
  for (let turn = 0; turn < CHANGES; turn++) {
    const comes = turn % 2 === 1;
    await (comes ? crowd.ask("tell", [{ number: 0, service: 0 }]) : crowd.ask("withdraw", 0));
    const heard = async (worker: Worker) => {
      const known = timed(() => told(worker, 0, OF_A_SERVICE - (comes ? 0 : 1)));
      const { waited } = await watched(lab.host(worker), () => Promise.all([known, delay(REST_MS)]));
      return { ms: await known, waited };
    };
    changes.push(await both(heard));
  }
  const used = await both((worker) => engineMs(initOf(worker)));
  const of = (side: 0 | 1) => ({
    known: changes.map((change) => change[side].ms),
    waited: changes.map((change) => change[side].waited),
    used: [(used[side] - before[side]) / CHANGES],
  });
  row(`${beside}: one comes or goes, until it is in the answers`, "ms", of(0).known, of(1).known);
  row(`${beside}: processor time of that second`, "ms", of(0).used, of(1).used);
  row(`${beside}: its longest /_ping`, "ms", of(0).waited, of(1).waited);

  const run = (worker: Worker) => () =>
    timed(() => lab.ok(worker, "run", "--rm", "--network", "wide", "alpine", "true"));
  row(`${beside}: run --rm`, "ms", ...(await inTurns(7, run("skein"), run("docker"))));
  row(`${beside}: memory of the engine`, "MB", ...(await both((worker) => [engineMb(initOf(worker))])));
}
