/**
 * Everyday requests to the manager of a swarm that has much in it, beside the real Docker Engine of this machine with as much. By
 * the API: the command line's own start would hide what grows. Root. `bin/node bench/many-services.ts`.
 */
import { setTimeout as delay } from "node:timers/promises";
import { inParallel } from "../src/base/async.ts";
import type { HostSpec } from "../src/lab/spec.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const TIMES = 15;
/** Of services, secrets and overlay networks. */
const MANY = 500;
/** Of each service; they wait for a node that is not there. */
const TASKS = 6;
const AT_ONCE = 30;

type Call = readonly [method: string, path: string, body?: object];

const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n);
const filter = (name: string, value: string): string => `filters=${JSON.stringify({ [name]: [value] })}`;
const read = async <T>(host: HostSpec, path: string): Promise<T> => JSON.parse((await ask(host, "GET", path)).text);

function spec(Name: string, network: string, Replicas: number, runs = false): object {
  return {
    Name,
    Labels: { stack: Name },
    Mode: { Replicated: { Replicas } },
    TaskTemplate: {
      ContainerSpec: { Image: "alpine", Command: ["sleep", "100000"], StopSignal: "SIGKILL" },
      Networks: [{ Target: network }],
      Placement: { Constraints: runs ? [] : ["node.labels.kind==other"] },
    },
  };
}

const service = (name: string, network = "old0"): Call => ["POST", "/services/create", spec(name, network, TASKS)];
const secret = (Name: string): Call => ["POST", "/secrets/create", { Name, Data: "c2VjcmV0" }];
const network = (Name: string): Call => ["POST", "/networks/create", { Name, Driver: "overlay" }];

interface Versioned {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: object;
}

async function relabel(host: HostSpec, path: string, label: string): Promise<Call> {
  const { Version, Spec } = await read<Versioned>(host, path);
  return ["POST", `${path}/update?version=${Version.Index}`, { ...Spec, Labels: { label } }];
}

const steps: Record<string, (name: string, host: HostSpec) => Call | Promise<Call>> = {
  "service create": (name) => service(name),
  "service inspect": (name) => ["GET", `/services/${name}`],
  "service update": (name, host) => relabel(host, `/services/${name}`, name),
  "service ls": () => ["GET", "/services?status=true"],
  "service ls of a stack": () => ["GET", `/services?status=true&${filter("label", "stack=old7")}`],
  "service ps": (name) => ["GET", `/tasks?${filter("service", name)}`],
  "all tasks": () => ["GET", "/tasks"],
  "service rm": (name) => ["DELETE", `/services/${name}`],
  "secret create": secret,
  "secret ls": () => ["GET", "/secrets"],
  "secret rm": (name) => ["DELETE", `/secrets/${name}`],
  "network create": network,
  "network inspect": (name) => ["GET", `/networks/${name}`],
  "network ls": () => ["GET", "/networks"],
  "network rm": (name) => ["DELETE", `/networks/${name}`],
  "node ls": () => ["GET", "/nodes"],
  "node update": (name, host) => relabel(host, `/nodes/${host.name}`, name),
  info: () => ["GET", "/info"],
};

async function fill(host: HostSpec): Promise<number> {
  await ask(host, "POST", "/swarm/init", { ListenAddr: "0.0.0.0:2377", AdvertiseAddr: host.address });
  return await timed(async () => {
    await inParallel(numbers(MANY), 4, async (n) => {
      await ask(host, ...secret(`old${n}`));
      await ask(host, ...network(`old${n}`));
      await ask(host, ...service(`old${n}`, `old${n}`));
    });
    await until(host, `old${MANY - 1}`, "pending", TASKS);
  });
}

async function until(host: HostSpec, name: string, state: string, count: number): Promise<void> {
  for (const deadline = performance.now() + 120_000; performance.now() < deadline; await delay(5)) {
    const tasks = await read<{ Status: { State: string } }[]>(host, `/tasks?${filter("service", name)}`);
    if (tasks.filter(({ Status }) => Status.State === state).length === count) return;
  }
  throw new Error(`${host.name}: no ${count} tasks of ${name} are ${state}`);
}

await using lab = await TestLab.up("crowds", "10.74.5.0/24", { names: ["skein", "docker"], dockerd: ["docker"] });
const [ours, theirs] = [lab.host("skein"), lab.host("docker")];

async function both(name: string, times: number, job: (host: HostSpec, turn: number) => Promise<number>) {
  // What the last request has set off ends before the next is timed.
  const once = (host: HostSpec) => (turn: number) => delay(100).then(() => job(host, turn));
  row(name, "ms", ...(await inTurns(times, once(ours), once(theirs))));
}

await both("all of it made, four requests at a time", 1, fill);
for (const [name, call] of Object.entries(steps)) {
  await both(name, TIMES, async (host, turn) => (await ask(host, ...(await call(`new${turn}`, host)))).ms);
}
for (const [name, call] of Object.entries({ services: service, secrets: secret, networks: network })) {
  const all = (host: HostSpec, each: (n: number) => Call) =>
    timed(() => Promise.all(numbers(AT_ONCE).map((n) => ask(host, ...each(n)))));
  await both(`${AT_ONCE} ${name} made at once`, 5, (host, turn) => all(host, (n) => call(`many${turn}-${n}`)));
  await both(`${AT_ONCE} ${name} removed at once`, 5, (host, turn) =>
    all(host, (n) => ["DELETE", `/${name}/many${turn}-${n}`]),
  );
}
await both("a service of one task, create → Running", 5, (host, turn) =>
  timed(async () => {
    await ask(host, "POST", "/services/create", spec(`runs${turn}`, "old0", 1, true));
    await until(host, `runs${turn}`, "running", 1);
  }),
);
