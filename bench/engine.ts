/**
 * Compares a single host with this machine's Docker Engine. Each engine runs on its own lab host, and they are measured
 * alternately. Needs root.
 * Usage: `npm run bench -- engine [run] [api] [network] [dns] [adopt] [swarm]`; the default is all of them.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { terminate, processRef } from "../src/base/process/process.ts";
import { dockerOk } from "../src/lab/docker.ts";
import { inside, type LabHostState } from "../src/lab/host.ts";
import { down, hostOf, up } from "../src/lab/lab.ts";
import { runCommand } from "../src/lab/process.ts";
import type { HostSpec } from "../src/lab/spec.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { inTurns, row, timed } from "./support/rows.ts";

/** Samples for a command that takes tens of milliseconds. */
const TIMES = 25;
const selection = process.argv.slice(2);
const isSelected = (word: string) => selection.length === 0 || selection.includes(word);
const lab = { name: "peers", subnet: "10.74.0.0/24", names: ["skein", "docker"], dockerd: ["docker"] };
const image = "bench:1";
const sleeper = ["sleep", "100000"];

await down(lab.name);
await using test = new TestLab(await up(lab));
const ours = test.host("skein");
const theirs = test.host("docker");
const docker = (host: HostSpec, ...args: string[]) => dockerOk(host, args);
await importImage();

const both = (times: number, job: (host: HostSpec, turn: number) => Promise<number>) =>
  inTurns(
    times,
    (turn) => job(ours, turn),
    (turn) => job(theirs, turn),
  );

if (isSelected("run")) await runs();
if (isSelected("api")) await requests();
if (isSelected("network")) await networks();
if (isSelected("dns")) await names();
if (isSelected("adopt")) await adoption();
if (isSelected("swarm")) await swarms();

/** Imports the same single-layer root file system into both engines. */
async function importImage(): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));
  try {
    const script = `set -e
mkdir -p ${scratch}/root/bin ${scratch}/root/etc ${scratch}/root/tmp
echo root:x:0:0:root:/:/bin/sh > ${scratch}/root/etc/passwd
cp $(command -v busybox) ${scratch}/root/bin/
for lib in $(ldd $(command -v busybox) | grep -o '/[^ ]*' || true); do cp -L --parents $lib ${scratch}/root; done
for name in sh true sleep cat; do ln -s busybox ${scratch}/root/bin/$name; done
tar -C ${scratch}/root -cf ${scratch}/image.tar .`;
    const made = await runCommand(["sh", "-c", script]);
    if (made.code !== 0) throw new Error(made.stderr);
    for (const host of [ours, theirs]) await docker(host, "import", `${scratch}/image.tar`, image);
  } finally {
    rmSync(scratch, { recursive: true });
  }
}

async function runs(): Promise<void> {
  for (const [network, goal] of [
    ["bridge", "≤ 0.33"],
    ["none", "≤ 0.25"],
    ["host", "≤ 0.4"],
  ] as const) {
    const args = ["run", "--rm", "--network", network, image, "true"];
    const times = await both(TIMES, (host) => timed(() => docker(host, ...args)));
    row(`docker run --rm --network ${network} true`, "ms", ...times, goal);
  }
  for (const host of [ours, theirs]) await docker(host, "run", "-d", "--name", "target", image, ...sleeper);
  row(
    "docker exec true",
    "ms",
    ...(await both(TIMES, (host) => timed(() => docker(host, "exec", "target", "true")))),
    "≤ 0.5",
  );
  for (const host of [ours, theirs]) await docker(host, "rm", "-f", "target");
  const steps: [string, (name: string) => string[], string?][] = [
    ["docker create", (name) => ["create", "--name", name, image, ...sleeper], "≤ 0.6"],
    ["docker start", (name) => ["start", name]],
    ["docker stop -t 0", (name) => ["stop", "-t", "0", name]],
    ["docker rm", (name) => ["rm", name], "≤ 0.6"],
  ];
  for (const [name, args, goal] of steps) {
    row(name, "ms", ...(await both(TIMES, (host, turn) => timed(() => docker(host, ...args(`c${turn}`))))), goal);
  }
  await commandLineAlone();
}

/** Measures the lower bound for any engine, by replacing Skein with a stub server that reports success immediately. */
async function commandLineAlone(): Promise<void> {
  const idle = { ...ours, socket: join(ours.runDir, "nothing.sock") };
  await using _ = createServer((_request, response) => {
    response.writeHead(200, { "Api-Version": "1.41", "Content-Type": "application/json" }).end('{"Id":"0"}');
  }).listen(idle.socket);
  for (const [name, args] of [
    ["create", (turn: number) => ["--name", `c${turn}`, image, ...sleeper]],
    ["rm", (turn: number) => [`c${turn}`]],
  ] as const) {
    const once = (host: HostSpec) => (turn: number) => timed(() => docker(host, name, ...args(turn)));
    row(`docker ${name}, with no engine in Skein's place`, "ms", ...(await inTurns(TIMES, once(idle), once(theirs))));
  }
}

/** Measures the engine alone through the API. CLI startup accounts for 24 ms of each result above. */
async function requests(): Promise<void> {
  for (const host of [ours, theirs]) await docker(host, "run", "-d", "--name", "target", image, ...sleeper);
  const exec = async (host: HostSpec) => {
    const { text, ms } = await ask(host, "POST", "/containers/target/exec", { AttachStdout: true, Cmd: ["true"] });
    const { Id } = JSON.parse(text) as { Id: string };
    return ms + (await ask(host, "POST", `/exec/${Id}/start`, {})).ms;
  };
  row("by the API: exec true", "ms", ...(await both(TIMES, exec)), "≤ 0.5");
  const crowd = (host: HostSpec) => timed(() => Promise.all(Array.from({ length: 30 }, () => exec(host))));
  row("by the API: 30 execs at once in one container", "ms", ...(await both(3, crowd)));
  for (const host of [ours, theirs]) await docker(host, "rm", "-f", "target");
  const body = { Image: image, Cmd: sleeper };
  const steps: [string, (name: string) => [method: string, path: string, body?: object], string?][] = [
    ["create", (name) => ["POST", `/containers/create?name=${name}`, body], "≤ 0.6"],
    ["start", (name) => ["POST", `/containers/${name}/start`]],
    ["stop", (name) => ["POST", `/containers/${name}/stop?t=0`]],
    ["rm", (name) => ["DELETE", `/containers/${name}`], "≤ 0.6"],
  ];
  for (const [name, request, goal] of steps) {
    const times = await both(TIMES, async (host, turn) => (await ask(host, ...request(`a${turn}`))).ms);
    row(`by the API: ${name}`, "ms", ...times, goal);
  }
}

async function networks(): Promise<void> {
  const create = (turn: number) => ["network", "create", `n${turn}`];
  row("docker network create", "ms", ...(await both(8, (host, turn) => timed(() => docker(host, ...create(turn))))));
  row(
    "docker network rm",
    "ms",
    ...(await both(8, (host, turn) => timed(() => docker(host, "network", "rm", `n${turn}`)))),
  );
}

/** Measures DNS queries per second from one container's namespace for the name of another container. */
async function names(): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));
  const queryFile = join(scratch, "questions");
  writeFileSync(queryFile, "other A\n");
  const pids = new Map<HostSpec, string>();
  for (const host of [ours, theirs]) {
    await docker(host, "network", "create", "names");
    await docker(host, "run", "-d", "--network", "names", "--name", "other", image, ...sleeper);
    await docker(host, "run", "-d", "--network", "names", "--name", "asker", image, ...sleeper);
    pids.set(host, await docker(host, "inspect", "-f", "{{.State.Pid}}", "asker"));
  }
  let lost = 0;
  const perf = async (host: HostSpec, figure: RegExp, ...how: string[]) => {
    const command = ["dnsperf", "-s", "127.0.0.11", "-d", queryFile, "-l", "3", ...how];
    const { stdout, stderr } = await runCommand(
      inside(hostOf(test.lab, host.name).state, ["nsenter", "-t", pids.get(host) ?? "", "-n", "--", ...command]),
    );
    const found = Number(figure.exec(stdout)?.[1]);
    if (!Number.isFinite(found)) throw new Error(`dnsperf: ${stderr}${stdout}`);
    if (host === ours) lost += Number(/Queries lost:\s+(\d+)/.exec(stdout)?.[1] ?? 0);
    return found;
  };
  // With one outstanding query, dnsperf idles for about half of the time, so use its latency and not its rate.
  const wait = async (host: HostSpec) =>
    1e6 * (await perf(host, /Average Latency \(s\):\s+([\d.]+)/, "-c", "1", "-q", "1"));
  const rate = (clients: string) => (host: HostSpec) =>
    perf(host, /Queries per second:\s+([\d.]+)/, "-c", clients, "-q", "100");
  row("names, one question at a time, until its answer", "µs", ...(await both(5, wait)));
  row("names, one client, 100 questions open", "1/s", ...(await both(3, rate("1"))));
  row("DNS throughput, 10 clients", "1/s", ...(await both(3, rate("10"))));
  console.log(`answers of skein's that were lost: ${lost}`);
  for (const host of [ours, theirs]) {
    await docker(host, "rm", "-f", "asker", "other");
    await docker(host, "network", "rm", "names");
  }
  rmSync(scratch, { recursive: true });
}

async function swarms(): Promise<void> {
  const init = (host: HostSpec) => docker(host, "swarm", "init", "--advertise-addr", host.address);
  const leave = (host: HostSpec) => docker(host, "swarm", "leave", "--force");
  const began = await both(7, async (host) => {
    const took = await timed(() => init(host));
    await leave(host);
    return took;
  });
  row("docker swarm init", "ms", ...began);
  const left = await both(7, async (host) => {
    await init(host);
    return await timed(() => leave(host));
  });
  row("docker swarm leave --force", "ms", ...left);
}

/** Measures resident memory with 30 containers, then recovery from a kill with 100, which dockerd would stop. */
async function adoption(): Promise<void> {
  const start = (host: HostSpec, from: number, to: number) =>
    Promise.all(
      [0, 1, 2, 3].map(async (worker) => {
        for (let i = from + worker; i < to; i += 4)
          await docker(host, "run", "-d", "--name", `a${i}`, image, ...sleeper);
      }),
    );
  const resident = async (what: string, one: HostSpec, other?: HostSpec) => {
    // Give both engines time to release temporary memory.
    await delay(5_000);
    row(what, "MB", [residentOf(one)], other ? [residentOf(other)] : []);
  };
  await resident("memory without containers", ours, theirs);
  await Promise.all([start(ours, 0, 30), start(theirs, 0, 30)]);
  await resident("daemon memory with 30 containers", ours, theirs);
  await start(ours, 30, 100);
  const times: number[] = [];
  for (let i = 0; i < 3; i++) {
    const { daemon } = stateOf(ours);
    const alive = daemon && processRef(daemon.pid);
    if (alive) await terminate(alive, "SIGKILL", 5000);
    times.push(await timed(async () => void (await up(lab))));
    const running = (await docker(ours, "ps", "-q")).split("\n").length;
    if (running !== 100) throw new Error(`${running} of 100 containers were adopted`);
  }
  row("ready again after kill -9, 100 containers", "ms", times);
  await resident("memory with 100 containers, restarted", ours);
}

function stateOf(host: HostSpec): LabHostState {
  const file: { running: Record<string, LabHostState> } = JSON.parse(
    readFileSync(`/run/skein/${lab.name}/lab.json`, "utf8"),
  );
  const state = file.running[host.name];
  if (!state) throw new Error(`no host ${host.name}`);
  return state;
}

function residentOf(host: HostSpec): number {
  const status = readFileSync(`/proc/${stateOf(host).daemon?.pid}/status`, "utf8");
  return Number(/VmRSS:\s+(\d+)/.exec(status)?.[1]) / 1024;
}
