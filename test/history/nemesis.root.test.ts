/**
 * Three managers and a worker under random faults, with clients on every host. Checks that the store is linearizable, that no
 * volume ever has two writers, that a write succeeds after healing, and that tasks and networks converge.
 *
 * A failed run leaves its history and the hosts' logs in `.cache/history/SEED`.
 */
import assert from "node:assert/strict";
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { type TestContext, test } from "node:test";
import { runCommand } from "../../src/lab/process.ts";
import type { HostSpec } from "../../src/lab/spec.ts";
import { healed } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { isLong, seedRange } from "../support/long-form.ts";
import { eventually, hold } from "../support/wait.ts";
import { call, now, type SwarmObject, update } from "./client.ts";
import { checkHistory, overlappingWriters } from "./history.ts";
import { Dice, listNodes, Nemesis, setRole } from "./nemesis.ts";
import { lists, Workload } from "./workload.ts";

const seconds = isLong ? 300 : 40;

const MANAGERS = 3;
const names = ["m1", "m2", "m3", "w1"];
const web = { service: "web", replicas: 4, everywhere: "everywhere", network: "net" };

/** Services with one volume each, by how they are kept on their node. */
const writers = {
  "on-manager": ["--constraint", "node.hostname==m1"],
  "on-worker": ["--constraint", "node.hostname==w1"],
  staying: ["--label", "skein.placement.stay=true"],
};
/** Writes five times a second, and for 3 s after SIGTERM, like a database that checkpoints. */
const writerScript = `left=-1; trap left=15 TERM; exec 3<> <(:)
while ((left-- != 0)); do echo $HOSTNAME >>/data/log; read -t 0.2 -u 3; done`;

const roleOf = (index: number) => (index < MANAGERS ? "manager" : "worker");

async function deploy(lab: TestLab): Promise<void> {
  const { bridge, hosts } = lab.lab.spec;
  // Packets for overlay addresses must not leave the lab while a fault hides their route.
  const fence = `chain fence { type filter hook forward priority -20; iifname "${bridge}" oifname != "${bridge}" drop; }`;
  assert.equal((await runCommand(["nft", `table ip ${bridge} { ${fence}; }`])).code, 0);
  const first = lab.host("m1").address;
  await lab.ok("m1", "swarm", "init", "--advertise-addr", first);
  for (const [index, { name }] of [...hosts.entries()].slice(1)) {
    const token = await lab.ok("m1", "swarm", "join-token", "-q", roleOf(index));
    await lab.ok(name, "swarm", "join", "--token", token, `${first}:2377`);
  }
  const create = (name: string, ...args: string[]) =>
    lab.ok("m1", "service", "create", "-d", "--no-resolve-image", "--name", name, ...args);
  const server = ["--network", web.network, "--stop-signal", "KILL", "skein/box", "httpd", "-f"];
  await lab.ok("m1", "network", "create", "-d", "overlay", web.network);
  await create(web.service, "--replicas", String(web.replicas), "-p", "8080:80", ...server);
  await create(web.everywhere, "--mode", "global", ...server);
  for (const [name, placement] of Object.entries(writers)) {
    await create(name, ...placement, "--mount", `src=${name},dst=/data`, "skein/box", "bash", "-c", writerScript);
  }
  for (const name of ["list-a", "list-b"]) await create(name, "--replicas", "0", "skein/box");
  await lab.ok("m1", "config", "create", "list-c", import.meta.filename);
  await writersRun(lab);
}

const writersRun = (lab: TestLab) =>
  eventually("every writer runs", async () => {
    const filter = ["--filter", "desired-state=running", "--format", "{{.CurrentState}}"];
    const { stdout } = await lab.try("m1", "service", "ps", ...Object.keys(writers), ...filter);
    return stdout.match(/^Running/gm)?.length === Object.keys(writers).length;
  });

/** Keeps the orchestrator busy: replaces the tasks of one service after another. */
async function updateServices(hosts: readonly HostSpec[], dice: Dice, stop: AbortSignal): Promise<void> {
  while (!stop.aborted) {
    const [host, path] = [dice.pick(hosts), `/services/${dice.pick([web.service, ...Object.keys(writers)])}`];
    const { body } = await call<SwarmObject<{ TaskTemplate: object }>>(host, "GET", path, undefined, 5_000);
    if (body)
      await update(host, path, body, { TaskTemplate: { ...body.Spec.TaskTemplate, ForceUpdate: now() } }, 5_000);
    await hold("the pace of the changes", dice.between(2_000, 6_000));
  }
}

/** Resolves to how long it took until a write through any of the hosts was acknowledged. */
async function assertLive(workload: Workload, hosts: readonly HostSpec[], dice: Dice): Promise<number> {
  const began = now();
  await eventually(`a write through ${hosts.map(({ name }) => name)} succeeds after ${began} ms`, async () => {
    const written = await Promise.all(hosts.map((host) => workload.append(host, dice.pick(lists), 5_000)));
    return written.includes(true);
  });
  return now() - began;
}

async function restoreRoles(hosts: readonly HostSpec[]): Promise<void> {
  const expected = names.map((name, index) => `${name} ready ${index < MANAGERS ? "reachable" : "worker"}`).join();
  const viewOf = async (via: HostSpec) =>
    (await listNodes(via))
      ?.map(
        (node) => `${node.Description.Hostname} ${node.Status.State} ${node.ManagerStatus?.Reachability ?? "worker"}`,
      )
      .sort()
      .join();
  const attempt = async () => {
    for (const [index, host] of hosts.entries()) {
      for (const via of hosts) if (await setRole(via, host, roleOf(index))) break;
    }
    return (await Promise.all(hosts.slice(0, MANAGERS).map(viewOf))).every((view) => view === expected);
  };
  await eventually("every manager lists three managers and a worker, all ready", attempt);
}

async function checkVolumes(t: TestContext, lab: TestLab): Promise<void> {
  for (const volume of Object.keys(writers)) {
    const copies = await Promise.all(
      names.map((host) => lab.try(host, "volume", "inspect", "-f", "{{.Mountpoint}}", volume)),
    );
    const logs = copies.flatMap(({ code, stdout }) => (code === 0 ? [`${stdout.trim()}/log`] : []));
    assert.equal(logs.length, 1, `${volume} stays on one host: ${logs}`);
    const log = readFileSync(logs[0] ?? "", "utf8");
    assert.notEqual(log, "");
    assert.deepEqual(overlappingWriters(log), [], `tasks that shared ${volume} with another`);
    t.diagnostic(`${volume}: ${new Set(log.trim().split("\n")).size} tasks wrote`);
  }
}

async function runSeed(t: TestContext, lab: TestLab, nemesis: Nemesis, workload: Workload, seed: number) {
  const { hosts } = lab.lab.spec;
  const managers = hosts.slice(0, MANAGERS);
  let dices = 0;
  const newDice = () => new Dice(seed * 1_000 + ++dices);
  await deploy(lab);

  const stop = new AbortController();
  const clients = [
    updateServices(hosts, newDice(), stop.signal),
    ...hosts.flatMap((host) => [
      workload.writer(host, newDice(), stop.signal),
      workload.reader(host, newDice(), stop.signal),
    ]),
  ];
  const dice = newDice();
  const recoveries: number[] = [];
  try {
    for (const end = now() + seconds * 1_000; now() < end;) {
      await nemesis.round();
      // In the other rounds the next fault hits a swarm that is still recovering.
      if (dice.next() < 0.5) recoveries.push(await assertLive(workload, hosts, dice));
      await hold("the time between faults", dice.between(500, 4_000));
    }
    recoveries.push(await assertLive(workload, hosts, dice));
  } finally {
    stop.abort();
    await Promise.all(clients);
  }
  await restoreRoles(hosts);
  for (const manager of managers) await assertLive(workload, [manager], dice);

  const { history } = workload;
  const violations = checkHistory(history, await workload.finalState(managers));
  assert.deepEqual(
    Object.entries(violations).flatMap(([rule, lines]) => lines.map((line: string) => `${rule}: ${line}`)),
    [],
  );
  const outcomes = Object.entries(Object.groupBy(history.appends, ({ outcome }) => outcome));
  t.diagnostic(`appends: ${outcomes.map(([outcome, all]) => `${all.length} ${outcome}`).join(", ")}`);
  t.diagnostic(
    `${history.reads.length} reads, ${nemesis.log.length} faults, slowest recovery ${Math.max(...recoveries)} ms`,
  );

  await writersRun(lab);
  await checkVolumes(t, lab);
  await lab.ok("m1", "service", "rm", ...Object.keys(writers));
  await healed(lab, web);
}

for (const seed of seedRange(1, 20)) {
  test(`seed ${seed}: the swarm stays consistent and recovers under ${seconds} s of faults`, async (t) => {
    // Named by the seed, so that several long runs can share a machine.
    await using lab = await TestLab.up(`hc${seed % 256}`, `10.245.${seed % 256}.0/24`, { names });
    const [nemesis, workload] = [new Nemesis(lab, seed), new Workload()];
    try {
      await runSeed(t, lab, nemesis, workload, seed);
    } catch (error) {
      const dir = new URL(`../../.cache/history/${seed}`, import.meta.url).pathname;
      mkdirSync(dir, { recursive: true });
      for (const { name, logFile } of lab.lab.spec.hosts) copyFileSync(logFile, `${dir}/${name}.log`);
      const origin = new Date(performance.timeOrigin);
      writeFileSync(`${dir}/history.json`, JSON.stringify({ origin, faults: nemesis.log, ...workload.history }));
      throw error;
    }
  });
}
