/**
 * Everyday requests on a host that has been in use for long, beside the real Docker Engine of this machine with as much on it. By
 * the API: the command line's own start would hide what grows. Root. `bin/node bench/many-objects.ts`.
 */
import { setTimeout as delay } from "node:timers/promises";
import { inParallel } from "../src/base/async.ts";
import { hostOf } from "../src/lab/lab.ts";
import type { HostSpec } from "../src/lab/spec.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask, watched } from "./support/api.ts";
import { inTurns, row, timed } from "./support/rows.ts";
import { engineShare } from "./support/usage.ts";

const TIMES = 15;
/** Of images, containers that do not run, and volumes. */
const MANY = 500;
const RUNNING = 30;
const BURST = 100;
const IDLE_MS = 60_000;

type Call = readonly [method: string, path: string, body?: object];

const sleeper = { Image: "alpine", Cmd: ["sleep", "100000"] };
const create = (name: string, body: object = sleeper): Call => ["POST", `/containers/create?name=${name}`, body];
const start = (name: string): Call => ["POST", `/containers/${name}/start`];
const volume = (Name: string): Call => ["POST", "/volumes/create", { Name }];

const steps: Record<string, (name: string) => Call> = {
  create,
  start,
  inspect: (name) => ["GET", `/containers/${name}/json`],
  ps: () => ["GET", "/containers/json"],
  "ps -a": () => ["GET", "/containers/json?all=1"],
  stop: (name) => ["POST", `/containers/${name}/stop?t=0`],
  rm: (name) => ["DELETE", `/containers/${name}`],
  images: () => ["GET", "/images/json"],
  "image inspect": () => ["GET", "/images/alpine/json"],
  history: () => ["GET", "/images/alpine/history"],
  tag: (name) => ["POST", `/images/alpine/tag?repo=${name}`],
  "rmi of a tag": (name) => ["DELETE", `/images/${name}`],
  "volume create": volume,
  "volume ls": () => ["GET", "/volumes"],
  "volume rm": (name) => ["DELETE", `/volumes/${name}`],
  "network ls": () => ["GET", "/networks"],
  info: () => ["GET", "/info"],
  "system df": () => ["GET", "/system/df"],
};

async function fill(host: HostSpec): Promise<void> {
  const numbers = Array.from({ length: MANY }, (_, n) => n);
  await inParallel(numbers, 4, async (n) => {
    await ask(host, ...create(`old${n}`));
    await ask(host, "POST", `/commit?container=old${n}&repo=image${n}`, { Labels: { n: String(n) } });
    await ask(host, ...volume(`old${n}`));
    if (n < RUNNING) await ask(host, ...start(`old${n}`));
  });
}

await using lab = await TestLab.up("crowded", "10.74.4.0/24", { names: ["skein", "docker"], dockerd: ["docker"] });
const [ours, theirs] = [lab.host("skein"), lab.host("docker")];
for (const host of [ours, theirs]) await fill(host);
for (const [name, call] of Object.entries(steps)) {
  const once = (host: HostSpec) => async (turn: number) => (await ask(host, ...call(`new${turn}`))).ms;
  row(name, "ms", ...(await inTurns(TIMES, once(ours), once(theirs))));
}

/** So many more run, each with a published port. */
const names = Array.from({ length: BURST }, (_, n) => `burst${n}`);
for (const host of [ours, theirs]) {
  const HostConfig = { PortBindings: { "80/tcp": [{}] } };
  await inParallel(names, 4, async (name) => {
    await ask(host, ...create(name, { ...sleeper, ExposedPorts: { "80/tcp": {} }, HostConfig }));
    await ask(host, ...start(name));
  });
}

const HostConfig = { Binds: ["/usr/share:/shared:ro"] };
const short = (host: HostSpec) => () =>
  timed(async () => {
    await ask(host, ...create("short", { Image: "alpine", Cmd: ["true"], HostConfig }));
    await ask(host, ...start("short"));
    await ask(host, "POST", "/containers/short/wait");
    await ask(host, "DELETE", "/containers/short");
  });
const lives = await inTurns(TIMES, short(ours), short(theirs));
row(`create to rm of one with a bind mount, beside ${RUNNING + BURST} on its network`, "ms", ...lives);

async function idle({ name }: HostSpec): Promise<number[]> {
  await delay(IDLE_MS);
  return [await engineShare(hostOf(lab.lab, name).state.init.pid, IDLE_MS)];
}
const resting = await Promise.all([idle(ours), idle(theirs)]);
row(`processor time of the engine, idle with ${RUNNING + BURST} containers`, "%", ...resting);

/** They are removed at once: how long that takes, and how long others wait meanwhile. */
const burst = (host: HostSpec) =>
  watched(host, () => Promise.all(names.map((name) => ask(host, "DELETE", `/containers/${name}?force=1`))));

const [mine, docker] = [await burst(ours), await burst(theirs)];
row(`rm -f of ${BURST} that run and publish a port, all at once`, "ms", [mine.ms], [docker.ms]);
row("the longest wait of a /_ping meanwhile", "ms", [mine.waited], [docker.waited]);

for (const kind of ["containers", "images", "volumes"]) {
  const filters = kind === "images" ? '?filters={"dangling":["false"]}' : "";
  // Since 1.42 named volumes stay.
  const once = (host: HostSpec) => async () => (await ask(host, "POST", `/v1.41/${kind}/prune${filters}`)).ms;
  row(`prune of all ${kind} that are not in use`, "ms", ...(await inTurns(1, once(ours), once(theirs))));
}
