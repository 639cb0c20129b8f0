/**
 * Compares overlay networks with this machine's Docker Engine. Two hosts of each engine share one lab bridge and are
 * measured alternately. Needs root and iperf3.
 * Usage: `npm run bench -- overlay [throughput] [ping] [names] [memory] [published] [big]`; the default is all of
 * these. `encrypted` needs a kernel with ESP and WireGuard, which `npm run bench -- encrypted` provides.
 */
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { messageOf } from "../src/base/errors.ts";
import { readFileIfAny } from "../src/base/storage/file.ts";
import { hasKernelFeature } from "../src/kernel/feature.ts";
import { openNetNs } from "../src/kernel/netns.ts";
import { openRtnl } from "../src/kernel/rtnl.ts";
import { dockerOk } from "../src/lab/docker.ts";
import { inside } from "../src/lab/host.ts";
import { down, hostOf, up } from "../src/lab/lab.ts";
import { runCommand } from "../src/lab/process.ts";
import { provisionImages } from "../src/lab/demo.ts";
import { TestLab } from "../test/support/lab.ts";
import { type FlowEnds, overlayByHand } from "./support/bare-vxlan.ts";
import { engineMb, loneEngineMb } from "./support/usage.ts";
import { inTurns, median, row, timed } from "./support/rows.ts";
import { machineCpuMs } from "./support/cpu-steal.ts";

const selection = process.argv.slice(2);
const isSelected = (word: string) => selection.length === 0 || selection.includes(word);
const name = "ovb";
const network = "net";
const espNetwork = "sealed";
const tunnel = "tunnel";
/** The containers at the ends of each flow; undefined means the hosts themselves. */
const ends = {
  overlay: { near: "near", far: "far", on: network },
  encrypted: { near: "near-sealed", far: "far-sealed", on: espNetwork },
  wireguard: { near: "near-tunnel", far: "far-tunnel", on: tunnel },
  bare: { near: undefined, far: undefined, on: undefined },
} as const;
const image = "skein/box";

interface Pair {
  readonly a: string;
  readonly b: string;
}
const ours: Pair = { a: "skein-a", b: "skein-b" };
const theirs: Pair = { a: "docker-a", b: "docker-b" };

await down(name);
const names = [ours.a, ours.b, theirs.a, theirs.b];
const made = await up({ name, subnet: "10.88.0.0/24", names, dockerd: [theirs.a, theirs.b] });
await using lab = new TestLab(made);
bypassBridgeFilter();
await provisionImages(made, "basic");
for (const pair of [ours, theirs]) await swarm(pair);
if (isSelected("throughput")) await throughput("");
if (isSelected("ping")) await pings();
if (isSelected("names")) await reaching();
if (isSelected("memory")) await memory();
if (isSelected("big") && hasKernelFeature("bigTcpInVxlan")) await bigTcp();
if (isSelected("published")) await published();
if (selection.includes("encrypted")) await encrypted();

/**
 * Exempts the lab's bridge from br_netfilter, which dockerd loads and which passes bridged traffic through the
 * firewall.
 */
function bypassBridgeFilter(): void {
  for (const protocol of ["iptables", "ip6tables"]) {
    const path = `/proc/sys/net/bridge/bridge-nf-call-${protocol}`;
    const before = readFileIfAny(path);
    if (before === undefined) continue;
    writeFileSync(path, "0");
    process.once("exit", () => writeFileSync(path, before));
  }
}

async function swarm({ a, b }: Pair): Promise<void> {
  const at = lab.host(a).address;
  await dockerOk(lab.host(a), ["swarm", "init", "--advertise-addr", at]);
  const token = await dockerOk(lab.host(a), ["swarm", "join-token", "-q", "worker"]);
  await dockerOk(lab.host(b), ["swarm", "join", "--token", token, `${at}:2377`]);
  await dockerOk(lab.host(a), ["network", "create", "-d", "overlay", "--attachable", network]);
  await start(a, "near", network);
  await start(b, "far", network);
  await delay(2_000);
}

async function start(host: string, container: string, on: string): Promise<void> {
  await dockerOk(lab.host(host), ["create", "--name", container, "--network", on, image, "sleep", "100000"]);
  // Docker allows 20 s for attaching a container, which may be too short on a slow kernel.
  for (let tries = 6; ; tries--) {
    try {
      await dockerOk(lab.host(host), ["start", container]);
      return;
    } catch (error) {
      // After a failed attempt, the network is removed and recreated.
      if (tries === 1 || !/context deadline exceeded|network \S+ not found/.test(messageOf(error))) throw error;
      await delay(3_000);
    }
  }
}

function keyOf(host: string, container: string): Promise<string> {
  return dockerOk(lab.host(host), ["inspect", "--format", "{{.NetworkSettings.SandboxKey}}", container]);
}

function addressOf(host: string, container: string, on = network): Promise<string> {
  const format = `{{.NetworkSettings.Networks.${on}.IPAddress}}`;
  return dockerOk(lab.host(host), ["inspect", "--format", format, container]);
}

/** Returns a command that runs a program of this machine in a container's network namespace, or in the host's. */
async function command(host: string, container: string | undefined, args: string[]): Promise<string[]> {
  const enter = container === undefined ? [] : ["nsenter", `--net=${await keyOf(host, container)}`];
  return inside(hostOf(made, host).state, [...enter, ...args]);
}

async function flow(pair: Pair, over: keyof typeof ends, streams: number, seconds = 4): Promise<number> {
  const { near, far, on } = ends[over];
  const target = far ? await addressOf(pair.b, far, on) : lab.host(pair.b).address;
  return await measureFlow(
    { near: await command(pair.a, near, []), far: await command(pair.b, far, []), target },
    streams,
    seconds,
  );
}

/** Measures the throughput to `target` in Gb/s. */
async function measureFlow({ near, far, target }: FlowEnds, streams: number, seconds: number): Promise<number> {
  const [program = "", ...args] = [...far, "iperf3", "--server", "--one-off"];
  const server = spawn(program, args, { stdio: "ignore" });
  const ended = new Promise((resolve) => server.once("close", resolve));
  await delay(300);
  const client = ["iperf3", "--json", "--client", target, "--time", String(seconds), "--parallel", String(streams)];
  const { stdout } = await runCommand([...near, ...client]);
  await ended;
  const report: unknown = JSON.parse(stdout);
  const bits = /"sum_received":\s*\{[^}]*"bits_per_second":\s*([\d.e+]+)/.exec(JSON.stringify(report))?.[1];
  if (bits === undefined) throw new Error(stdout);
  return Number(bits) / 1e9;
}

/** Must run last: the rules for a published port remain in the path of all of a host's packets. */
async function published(): Promise<void> {
  const service = [
    "service",
    "create",
    "--quiet",
    "--no-resolve-image",
    "--publish",
    "8080:80",
    image,
    "sleep",
    "100000",
  ];
  for (const { a } of [ours, theirs]) await dockerOk(lab.host(a), service);
  await throughput(", a port published");
}

/** Sets the maximum GSO size on the devices of all hosts and on the bridge. */
async function setGsoMax(gsoMax: number): Promise<void> {
  using machine = openRtnl();
  const bridge = machine.link(made.spec.bridge)?.index;
  for (const { index, master } of machine.links()) if (master === bridge) machine.setLink(index, { gsoMax });
  for (const host of names) {
    using ns = openNetNs(`/proc/${hostOf(made, host).state.init.pid}/ns/net`);
    using rtnl = openRtnl(ns);
    rtnl.setLink(rtnl.link("eth0")?.index ?? 0, { gsoMax });
  }
  // Wait for the engines' periodic reconciliation.
  await delay(32_000);
}

async function bigTcp(): Promise<void> {
  await setGsoMax(196_608);
  for (const streams of [1, 4]) {
    const [mine, docker, bare] = await inTurns(
      9,
      () => flow(ours, "overlay", streams, 1),
      () => flow(theirs, "overlay", streams, 1),
      () => flow(ours, "bare", streams, 1),
    );
    const many = `${streams} stream${streams > 1 ? "s" : ""}, hosts with BIG TCP`;
    row(`TCP between hosts, ${many}`, "Gb/s", mine, docker);
    const share = (values: number[]) => [(100 * median(values)) / median(bare)];
    row(`its share of the bare path, ${many}`, "%", share(mine), share(docker));
  }
  await setGsoMax(65_536);
}

/** Uses many short rounds, because the machine's speed varies within seconds. */
async function throughput(circumstance: string): Promise<void> {
  using byHand = overlayByHand(made.spec.bridge, ["10.88.0.201", "10.88.0.202"]);
  for (const [streams, goal] of [
    [1, "≥ 1.05"],
    [4, "≥ 1.1"],
  ] as const) {
    const [mine, docker, plain, bare] = await inTurns(
      15,
      () => flow(ours, "overlay", streams, 1),
      () => flow(theirs, "overlay", streams, 1),
      () => measureFlow(byHand, streams, 1),
      () => flow(ours, "bare", streams, 1),
    );
    const many = `${streams} stream${streams > 1 ? "s" : ""}${circumstance}`;
    row(`TCP between hosts, ${many}`, "Gb/s", mine, docker, goal);
    const share = (values: number[]) => [(100 * median(values)) / median(bare)];
    row(`its share of the bare path, ${many}`, "%", share(mine), share(docker));
    row(`that of VXLAN with nothing around it, ${many}`, "%", share(plain));
  }
}

/** Few short rounds suffice on a clock that counts instructions, and each takes many times as long in real time. */
async function encrypted(): Promise<void> {
  const make = async (pair: Pair, over: "encrypted" | "wireguard", option: string) => {
    const { near, far, on } = ends[over];
    await dockerOk(lab.host(pair.a), ["network", "create", "-d", "overlay", "--attachable", "--opt", option, on]);
    await start(pair.a, near, on);
    await start(pair.b, far, on);
  };
  for (const pair of [ours, theirs]) await make(pair, "encrypted", "encrypted");
  await make(ours, "wireguard", "encrypted=wireguard");
  await delay(5_000);
  const seconds = 1;
  const rates = new Map<string, number[]>();
  /** Returns the machine's CPU seconds per gigabyte, which cover both hosts and iperf3, and records the rate in Mb/s. */
  const measure = async (pair: Pair, over: keyof typeof ends) => {
    const { near, far, on } = ends[over];
    const target = await addressOf(pair.b, far ?? "", on);
    const flowEnds = { near: await command(pair.a, near, []), far: await command(pair.b, far, []), target };
    return async () => {
      const before = machineCpuMs();
      const gigabits = await measureFlow(flowEnds, 1, seconds);
      rates.set(pair.a + over, [...(rates.get(pair.a + over) ?? []), gigabits * 1000]);
      return (machineCpuMs() - before) / 1000 / ((gigabits * seconds) / 8);
    };
  };
  const cases = [
    ["WireGuard, against Docker's ESP", "wireguard", "encrypted"],
    ["ESP", "encrypted", "encrypted"],
    ["plaintext", "overlay", "overlay"],
  ] as const;
  const [wireguard, esp, dockerEsp, plain, dockerPlain] = await inTurns(
    5,
    await measure(ours, "wireguard"),
    await measure(ours, "encrypted"),
    await measure(theirs, "encrypted"),
    await measure(ours, "overlay"),
    await measure(theirs, "overlay"),
  );
  for (const [title, mine, docker] of cases) {
    const goal = mine === "overlay" ? undefined : "≥ 1";
    row(`TCP, ${title}`, "Mb/s", rates.get(ours.a + mine) ?? [], rates.get(theirs.a + docker), goal);
  }
  row("CPU time per GB, WireGuard, against Docker's ESP", "s", wireguard, dockerEsp);
  row("CPU time per GB, ESP", "s", esp, dockerEsp);
  row("CPU time per GB, plaintext", "s", plain, dockerPlain);
}

/** Sends each ping as soon as the previous reply arrives. With pauses, CPU wakeup latency would dominate. */
async function pings(): Promise<void> {
  const ping = async (pair: Pair): Promise<number> => {
    const target = await addressOf(pair.b, "far");
    const { stdout } = await runCommand(await command(pair.a, "near", ["ping", "-q", "-f", "-c", "5000", target]));
    return Number(/= [\d.]+\/([\d.]+)\//.exec(stdout)?.[1]) * 1000;
  };
  const [mine, docker] = await inTurns(
    120,
    () => ping(ours),
    () => ping(theirs),
  );
  row("round-trip time between hosts", "µs", mine, docker, "≤ 0.95");
}

/** Measures idle hosts, each with one container on an overlay network. */
async function memory(): Promise<void> {
  await delay(20_000);
  const of = (host: string) => [engineMb(hostOf(made, host).state.init.pid)];
  row("memory of an idle manager's engine", "MB", of(ours.a), of(theirs.a), "≤ 1");
  row("memory of an idle worker's engine", "MB", of(ours.b), of(theirs.b), "≤ 1");
  const alone = (host: string) => [loneEngineMb(hostOf(made, host).state.init.pid)];
  row("resident memory of an idle manager", "MB", alone(ours.a), alone(theirs.a));
  row("resident memory of an idle worker", "MB", alone(ours.b), alone(theirs.b));
}

/**
 * Measures the time from `docker run` until a remote container resolves the name, until it connects, and until `run`
 * returns.
 */
async function once(pair: Pair, container: string, on: string, watcher: string) {
  const script = new URL("support/watch-name.ts", import.meta.url).pathname;
  const [program = "", ...args] = await command(pair.a, watcher, [process.execPath, script, container]);
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  await lines.next();
  const began = Date.now();
  const returned = timed(() => start(pair.b, container, on));
  const [known = 0, reached = 0] = String((await lines.next()).value)
    .split(" ")
    .map(Number);
  return { known: known - began, reached: reached - began, returned: await returned };
}

async function reaching(): Promise<void> {
  const measure = async (title: string, times: number, job: (pair: Pair, turn: number) => ReturnType<typeof once>) => {
    const found: Record<"known" | "reached" | "returned", [number[], number[]]> = {
      known: [[], []],
      reached: [[], []],
      returned: [[], []],
    };
    for (let turn = 0; turn < times; turn++) {
      for (const [index, pair] of [ours, theirs].entries()) {
        const result = await job(pair, turn);
        for (const key of ["known", "reached", "returned"] as const) found[key][index === 0 ? 0 : 1].push(result[key]);
      }
    }
    row(`${title}: run issued → name known elsewhere`, "ms", ...found.known);
    row(`${title}: run issued → reached from there`, "ms", ...found.reached);
    row(`${title}: docker run -d itself`, "ms", ...found.returned);
  };
  await measure("warm", 10, async (pair, turn) => {
    const result = await once(pair, `w${turn}`, network, "near");
    await dockerOk(lab.host(pair.b), ["rm", "-f", `w${turn}`]);
    return result;
  });
  await measure("cold", 6, async (pair, turn) => {
    const fresh = `fresh${turn}`;
    await dockerOk(lab.host(pair.a), ["network", "create", "-d", "overlay", "--attachable", fresh]);
    await start(pair.a, `watch${turn}`, fresh);
    await delay(500);
    const result = await once(pair, `c${turn}`, fresh, `watch${turn}`);
    await dockerOk(lab.host(pair.b), ["rm", "-f", `c${turn}`]);
    await dockerOk(lab.host(pair.a), ["rm", "-f", `watch${turn}`]);
    return result;
  });
}
