/**
 * Whether a manager's resource usage levels off under constant churn: rolling updates, crashing tasks, short-lived
 * services, execs and followed logs, on a manager and a worker. Exits with 1 if something still grows or failed.
 * Root. `npm run bench -- soak [minutes] [seconds per round]`, default 60 and 8.
 */
import assert from "node:assert/strict";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { hostOf } from "../src/lab/lab.ts";
import type { HostSpec } from "../src/lab/spec.ts";
import { TestLab } from "../test/support/lab.ts";
import { eventually } from "../test/support/wait.ts";
import { ask } from "./support/api.ts";
import { trendOf } from "./support/plateau.ts";
import { pidsOf } from "./support/process.ts";

const [minutes = 60, roundSeconds = 8] = process.argv.slice(2).map(Number);
assert.ok(minutes > 0 && roundSeconds > 0, "usage: soak.ts [minutes] [seconds per round]");
process.env.SKEIN_LAB_OFFLINE = "1";

const METRICS = "127.0.0.1:9323";
const MIB = 2 ** 20;
const SECOND_NS = 1e9;
/** A short-lived service, with its network and config, is replaced after this many rounds. */
const SHORT_LIVED_ROUNDS = 5;

interface Service {
  readonly Version: { readonly Index: number };
  readonly Spec: { readonly TaskTemplate: object };
  readonly UpdateStatus?: { readonly State: string };
}

interface Task {
  readonly ID: string;
  readonly Status: { readonly State: string; readonly ContainerStatus?: object };
}

const json = async <T>(host: HostSpec, method: string, path: string, body?: object): Promise<T> =>
  JSON.parse((await ask(host, method, path, body)).text) as T;

const serviceSpec = (name: string, script: string, network: string, container: object = {}, template: object = {}) => ({
  Name: name,
  TaskTemplate: {
    ContainerSpec: { Image: "alpine", Command: ["sh", "-c", script], StopGracePeriod: SECOND_NS, ...container },
    Networks: [{ Target: network }],
    ...template,
  },
});

/** Reads a stream and discards it, until `signal` aborts. */
function follow(host: HostSpec, path: string, signal: AbortSignal): { bytes: number; isOpen: boolean } {
  const stream = { bytes: 0, isOpen: true };
  const close = () => {
    stream.isOpen = false;
  };
  get({ socketPath: host.socket, path, signal, agent: false }, (response) => {
    response.on("error", close).on("end", close);
    response.on("data", (part: Buffer) => {
      if (response.statusCode === 200) stream.bytes += part.length;
    });
  }).on("error", close);
  return stream;
}

const logsOf = (service: string) => `/services/${service}/logs?follow=1&stdout=1&stderr=1&details=1&tail=10`;

async function deploy(manager: HostSpec): Promise<void> {
  await ask(manager, "POST", "/networks/create", { Name: "net", Driver: "overlay" });
  const create = (spec: object) => ask(manager, "POST", "/services/create", spec);
  const idle = "trap exit TERM; echo started; sleep 100000 & wait";
  await create({
    ...serviceSpec("web", idle, "net"),
    Mode: { Replicated: { Replicas: 2 } },
    UpdateConfig: { Parallelism: 1, Order: "start-first", Monitor: SECOND_NS / 10, FailureAction: "continue" },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
  });
  const restart = { RestartPolicy: { Delay: (roundSeconds * SECOND_NS) / 2 } };
  await create(serviceSpec("crash", `echo started; sleep ${roundSeconds / 2}; exit 1`, "net", {}, restart));
  const check = { Healthcheck: { Test: ["CMD", "true"], Interval: roundSeconds * SECOND_NS } };
  const onManager = { Placement: { Constraints: ["node.role==manager"] } };
  await create(serviceSpec("steady", "while sleep 2; do date; done", "net", check, onManager));
  const running = `/tasks?filters=${encodeURIComponent('{"service":["steady"]}')}`;
  await eventually("the steady task runs", async () =>
    (await json<Task[]>(manager, "GET", running)).some((task) => task.Status.State === "running"),
  );
}

async function update(manager: HostSpec, round: number): Promise<void> {
  const { Spec, UpdateStatus, Version } = await json<Service>(manager, "GET", "/services/web");
  if (UpdateStatus?.State === "updating") return;
  const spec = { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ForceUpdate: round + 1 } };
  await ask(manager, "POST", `/services/web/update?version=${Version.Index}`, spec);
}

/** Runs one exec, and abandons another before its start. */
async function exec(manager: HostSpec): Promise<void> {
  const create = () =>
    json<{ Id: string }>(manager, "POST", "/containers/steady.1/exec", { Cmd: ["hostname"], AttachStdout: true });
  await ask(manager, "POST", `/exec/${(await create()).Id}/start`, {});
  await create();
}

async function replaceShortLived(manager: HostSpec, generation: number): Promise<void> {
  const nameOf = (age: number) => `short-${generation - age}`;
  const name = nameOf(0);
  if (generation >= 1) await ask(manager, "DELETE", `/services/${nameOf(1)}`);
  // Its tasks have had a generation to release the network.
  if (generation >= 2)
    for (const kind of ["networks", "configs"]) await ask(manager, "DELETE", `/${kind}/${nameOf(2)}`);
  await ask(manager, "POST", "/networks/create", { Name: name, Driver: "overlay" });
  const { ID } = await json<{ ID: string }>(manager, "POST", "/configs/create", { Name: name, Data: btoa(name) });
  const Configs = [{ ConfigID: ID, ConfigName: name, File: { Name: "/config", UID: "0", GID: "0", Mode: 0o444 } }];
  await ask(manager, "POST", "/services/create", serviceSpec(name, "cat /config; sleep 100000", name, { Configs }));
}

const anonymousMib = (pid: number | undefined): number =>
  Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1024;

async function sample(lab: TestLab): Promise<Record<string, number>> {
  const { stateDir } = lab.host("manager");
  const pid = hostOf(lab.lab, "manager").state.daemon?.pid;
  const { stdout } = await lab.in("manager", "curl", "-sf", `http://${METRICS}/metrics`);
  return {
    "skeind, anonymous MiB": anonymousMib(pid),
    "skeind, heap MiB": Number(/^nodejs_heap_size_used_bytes (\S+)/m.exec(stdout)?.[1]) / MIB,
    "skeind, file descriptors": readdirSync(`/proc/${pid}/fd`).length,
    "etcd, anonymous MiB": anonymousMib(pidsOf("--auto-compaction-mode", `${stateDir}/`)[0]),
    "etcd, database MiB": statSync(join(stateDir, "swarm/etcd/data/member/snap/db")).size / MIB,
  };
}

/** Returns whether everything levelled off. */
async function soak(stop: AbortSignal): Promise<boolean> {
  await using lab = await TestLab.up("soak", "10.105.0.0/24", { hosts: 2, settings: { "metrics-addr": METRICS } });
  const manager = lab.host("manager");
  await lab.swarm();
  await deploy(manager);
  const paths = ["/events", ...["web", "crash", "steady"].map(logsOf)];
  const streams = paths.map((path) => follow(manager, path, stop));
  const samples: Record<string, number>[] = [];
  const started = new Set<string>();
  const began = performance.now();
  const elapsedMinutes = () => (performance.now() - began) / 60_000;
  let failures = 0;
  for (let round = 0; elapsedMinutes() < minutes && !stop.aborted; round++) {
    const pace = delay(roundSeconds * 1000);
    follow(manager, logsOf("web"), AbortSignal.timeout(Math.ceil(roundSeconds * 1000)));
    const steps = [update(manager, round), exec(manager)];
    if (round % SHORT_LIVED_ROUNDS === 0) steps.push(replaceShortLived(manager, round / SHORT_LIVED_ROUNDS));
    for (const step of await Promise.allSettled(steps)) {
      if (step.status === "rejected") console.log(`failure ${++failures}: ${step.reason}`);
    }
    await pace;
    for (const { ID, Status } of await json<Task[]>(manager, "GET", "/tasks"))
      if (Status.ContainerStatus) started.add(ID);
    const now = await sample(lab);
    if (samples.push(now) === 1) console.log(["minute", "task starts", ...Object.keys(now)].join(" | "));
    const row = [elapsedMinutes(), started.size, ...Object.values(now)];
    if (round % 10 === 0) console.log(row.map((value) => Number(value.toFixed(1))).join(" | "));
  }
  const broken = paths.filter((_, at) => !streams[at]?.isOpen || streams[at].bytes === 0);
  console.log(`\n${elapsedMinutes().toFixed(0)} minutes, ${started.size} task starts, ${failures} failed requests`);
  if (broken.length > 0) console.log(`streams that ended early or stayed empty: ${broken.join(", ")}`);
  console.log("\n| Median | first third | second third | last third | levels off |\n|---|---|---|---|---|");
  const trends = Object.keys(samples[0] ?? {}).map((name) => {
    const { thirds, levelsOff } = trendOf(samples.map((each) => each[name] ?? Number.NaN).filter(Number.isFinite));
    console.log(
      `| ${name} | ${thirds.map((value) => Number(value.toFixed(1))).join(" | ")} | ${levelsOff ? "yes" : "no"} |`,
    );
    return levelsOff;
  });
  return failures === 0 && broken.length === 0 && trends.every(Boolean);
}

const stop = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => stop.abort());
process.exit((await soak(stop.signal)) ? 0 : 1);
