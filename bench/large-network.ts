/**
 * What a task's start or end costs a worker on a network with thousands of tasks, compared with a Docker worker in the same
 * swarm. The other tasks are simulated (`support/simulated-peer.ts`). Needs root.
 * Usage: `npm run bench -- large-network [tasks]`.
 */
import { Resolver } from "node:dns/promises";
import { setTimeout as delay } from "node:timers/promises";
import { openNetNs } from "../src/kernel/netns.ts";
import { hostOf } from "../src/lab/lab.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { Child } from "./support/process.ts";
import { inTurns, row, timed } from "./support/rows.ts";
import { engineMs } from "./support/usage.ts";
import { eventually } from "../test/support/wait.ts";

const size = Number(process.argv[2] ?? 10_000);
/** Their addresses fit into one DNS datagram. */
const TASKS_PER_SERVICE = 10;
const CONTAINERS_PER_WORKER = 10;
const ROUNDS = 3;
/** A round includes two of each engine's periodic gossip syncs. */
const CHANGES_PER_ROUND = 60;
const CHANGE_INTERVAL_MS = 1_000;
const TIMEOUT_MS = 90_000;
const workers = ["skein", "docker"] as const;
type Worker = (typeof workers)[number];

const names = ["manager", ...workers, "peer"];
await using lab = await TestLab.up("large", "10.74.11.0/24", { names, dockerd: ["docker"] });
const manager = lab.host("manager").address;
await lab.ok("manager", "swarm", "init", "--advertise-addr", manager);
const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
const attachable = ["-d", "overlay", "--attachable", "--subnet", "10.200.0.0/16"];
const networkId = await lab.ok("manager", "network", "create", ...attachable, "large");
const initOf = (host: string) => hostOf(lab.lab, host).state.init.pid;
const both = <T>(job: (worker: Worker) => Promise<T> | T) => Promise.all([job("skein"), job("docker")]);

const [skeinNs, dockerNs] = await both(async (worker) => {
  await lab.ok(worker, "swarm", "join", "--token", token, `${manager}:2377`);
  if (worker === "docker") await lab.hasIngress(worker);
  for (let n = 0; n < CONTAINERS_PER_WORKER; n++) {
    await lab.ok(worker, "run", "-d", "--name", `client${n}`, "--network", "large", "alpine", "sleep", "100000");
  }
  const { text } = await ask(lab.host(worker), "GET", "/containers/client0/json");
  return `/proc/${initOf(worker)}/root${JSON.parse(text).NetworkSettings.SandboxKey}`;
});
using skeinClient = openNetNs(skeinNs);
using dockerClient = openNetNs(dockerNs);

using peerHost = openNetNs(`/proc/${initOf("peer")}/ns/net`);
const peerArgs = [lab.host("peer").address, manager, token, networkId];
await using peer = peerHost.run(() => new Child("simulated-peer.ts", peerArgs));
await peer.ask("join");
await eventually("the simulated peer knows both workers", async () => (await peer.ask("peers")) === 3);

/** Waits until a container of the worker resolves this many tasks of a service. */
async function resolves(worker: Worker, service: number, tasks: number): Promise<void> {
  const resolver = new Resolver({ timeout: 10_000, tries: 1 });
  resolver.setServers(["127.0.0.11"]);
  for (const end = performance.now() + TIMEOUT_MS; performance.now() < end; await delay(1)) {
    // The query creates the resolver's socket.
    const query = () => ({ addresses: resolver.resolve4(`tasks.service${service}`) });
    const { addresses } = (worker === "skein" ? skeinClient : dockerClient).run(query);
    if ((await addresses.catch(() => [])).length === tasks) return;
  }
  throw new Error(`${worker} does not resolve ${tasks} tasks of service ${service}`);
}

const BATCH = 10 * TASKS_PER_SERVICE;
for (let first = 0; first < size; first += BATCH) {
  const numbers = Array.from({ length: BATCH }, (_, n) => first + n);
  await peer.ask(
    "announce",
    numbers.map((number) => ({ number, service: Math.floor(number / TASKS_PER_SERVICE) })),
  );
  await both((worker) => resolves(worker, (first + BATCH) / TASKS_PER_SERVICE - 1, TASKS_PER_SERVICE));
}
await delay(30_000);

/** Withdraws a task on even turns, and announces it again on odd ones. Returns its service and that one's size. */
async function change(turn: number): Promise<[service: number, tasks: number]> {
  const service = (37 * (turn >> 1)) % (size / TASKS_PER_SERVICE);
  const number = service * TASKS_PER_SERVICE;
  await (turn % 2 === 1 ? peer.ask("announce", [{ number, service }]) : peer.ask("withdraw", number));
  return [service, TASKS_PER_SERVICE - 1 + (turn % 2)];
}

/** The mean delay of a task's end and its return. The workers take turns, so that polling one does not delay the other. */
const delayOf = (worker: Worker) => async (turn: number) => {
  await delay(CHANGE_INTERVAL_MS);
  let total = 0;
  for (const one of [2 * turn, 2 * turn + 1]) {
    await delay(CHANGE_INTERVAL_MS / 2);
    total += await timed(async () => resolves(worker, ...(await change(one))));
  }
  return total / 2;
};
const tasks = `${size.toLocaleString("en")} tasks`;
row(`${tasks}: time until a change is in DNS`, "ms", ...(await inTurns(9, delayOf("skein"), delayOf("docker"))), "≤ 1");

const cpu: [number[], number[]] = [[], []];
for (let round = 0; round < ROUNDS; round++) {
  const before = await both((worker) => engineMs(initOf(worker)));
  for (let turn = 0; turn < CHANGES_PER_ROUND; turn++) {
    await change(round * CHANGES_PER_ROUND + turn);
    await delay(CHANGE_INTERVAL_MS);
  }
  const after = await both((worker) => engineMs(initOf(worker)));
  for (const side of [0, 1] as const) cpu[side].push((after[side] - before[side]) / CHANGES_PER_ROUND);
}
row(`${tasks}: CPU time per change, at one change a second`, "ms", ...cpu, "≤ 1");
