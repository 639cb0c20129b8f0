/** Generates scenarios. Each optional part shrinks to its absence, so a counterexample names only what matters. */
import fc from "fast-check";
import { hostNames } from "../cluster/cluster.ts";
import type { Scenario, Step } from "./types.ts";
import { type Definition, imageKinds, mounts, otherLabels, programs, serviceNames } from "./workload.ts";

const oneOf = fc.constantFrom;
const yes = fc.constant(true);

const sometimes = <T>(percent: number, arbitrary: fc.Arbitrary<T>) =>
  fc.oneof(
    { withCrossShrink: true },
    { weight: 100 - percent, arbitrary: fc.constant(undefined) },
    { weight: percent, arbitrary },
  );

const weighted = (...choices: [number, fc.Arbitrary<unknown>][]) =>
  fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));

const host = oneOf(...hostNames);
const service = oneOf(...serviceNames);
const program = oneOf(...Object.keys(programs));
const mount = weighted([1, oneOf("volume", "shared volume", "nfs", "plugin")], [1, oneOf(...Object.keys(mounts))]);
const constraint = oneOf("node.role==manager", "node.hostname==w1", "node.hostname!=m1");
const port = oneOf("host", "ingress");
const label = oneOf(...otherLabels);

const traits = fc.record({
  mode: sometimes(22, oneOf("global", "job", "global job")),
  replicas: sometimes(50, oneOf(2, 3, 4)),
  image: sometimes(55, oneOf(...imageKinds)),
  program: sometimes(25, program),
  healthCheck: sometimes(50, yes),
  grace: sometimes(20, oneOf(10, 70)),
  mount: sometimes(65, mount),
  startFirst: sometimes(40, yes),
  parallelism: sometimes(20, oneOf(2, 0)),
  onFailure: sometimes(30, oneOf("rollback", "continue")),
  restart: sometimes(20, oneOf("on-failure", "none")),
  constraint: sometimes(20, constraint),
  onePerNode: sometimes(12, yes),
  port: sometimes(25, port),
  network: sometimes(40, yes),
  secret: sometimes(20, yes),
  stay: sometimes(20, yes),
  after: sometimes(30, yes),
  label: sometimes(25, label),
});

/** Combinations that are common in real stacks, and too rare among independent traits. */
const archetypes: Definition[] = [
  { mount: "volume", healthCheck: true },
  { mount: "volume", stay: true },
  { mount: "plugin", stay: true },
  { mount: "directory of one node", stay: true },
  { mount: "shared volume", grace: 70, replicas: 2 },
  { program: "quick one-shot", restart: "on-failure" },
  { program: "slow one-shot", restart: "on-failure" },
  { mode: "job", restart: "none" },
  { startFirst: true, healthCheck: true, replicas: 3, after: true },
  { mode: "global", mount: "socket" },
];

const definition = fc
  .tuple(sometimes(40, oneOf(...archetypes)), sometimes(85, traits))
  .map(([archetype, others]) => ({ ...others, ...archetype }));

const change = fc.record({
  program: sometimes(50, weighted([1, oneOf("server", "crashes while starting")], [1, program])),
  healthCheck: sometimes(8, fc.boolean()),
  mount: sometimes(5, mount),
  startFirst: sometimes(8, fc.boolean()),
  constraint: sometimes(10, constraint),
  port: sometimes(5, port),
  network: sometimes(5, fc.boolean()),
  stay: sometimes(5, fc.boolean()),
  label: sometimes(5, label),
});

const wait = sometimes(55, oneOf(0, 0.05, 1, 4));
const seconds = oneOf(1, 4, 10, 45);
const step = (fields: Record<string, fc.Arbitrary<unknown>>) => fc.record({ ...fields, wait });

const operation = weighted(
  [5, step({ do: oneOf("edit and deploy"), service, change })],
  [3, step({ do: oneOf("scale"), service, replicas: oneOf(0, 1, 2, 4) })],
  [4, step({ do: oneOf("rebuild and deploy", "rebuild and update --image", "build without pushing"), service })],
  [3, step({ do: oneOf("update --force", "rollback"), service })],
  [1, step({ do: oneOf("remove", "release"), service })],
  [6, step({ do: oneOf("drain", "activate"), host })],
  [2, step({ do: oneOf("prune", "pause"), host })],
  [6, step({ do: oneOf("deploy", "edit all and deploy", "rebalance") })],
  [2, step({ do: oneOf("change the secret and deploy", "switch manager", "back up", "restore") })],
);

const fault = weighted(
  [6, step({ fault: oneOf("daemon restart", "partition", "power loss"), host, seconds })],
  [2, step({ fault: oneOf("delay", "stall", "late timers"), host, seconds })],
  [2, step({ fault: oneOf("reset", "container crash"), host })],
  [2, step({ fault: oneOf("registry refuses", "registry hangs", "slow store"), seconds })],
  [1, step({ fault: oneOf("leader change") })],
);

/** Routines of several operations: maintenance, a cleanup, and a failed release that is retried. */
const routine = fc.oneof(
  host.map((one): Step[] => [{ do: "drain", host: one }, { do: "activate", host: one }, { do: "rebalance" }]),
  fc
    .tuple(service, host)
    .map(([name, one]): Step[] => [
      { do: "scale", service: name, replicas: 0 },
      { do: "prune", host: one },
      { do: "deploy" },
    ]),
  fc
    .tuple(service, service)
    .map(([failing, other]): Step[] => [
      { do: "edit and deploy", service: failing, change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: other, change: {} },
      { do: "deploy" },
      { do: "rollback", service: other },
    ]),
);

const stepsOf = (one: fc.Arbitrary<unknown>) =>
  fc.array(weighted([14, one], [1, routine]), { maxLength: 18, size: "max" }).map((steps) => steps.flat());

/** Some have no faults, because a fault excuses much that is wrong in a healthy swarm. */
export const scenarios = (seed: number): fc.Arbitrary<Scenario> =>
  fc
    .record({
      stack: fc.record({ a: sometimes(99, definition), b: sometimes(90, definition), c: sometimes(60, definition) }),
      secondWorker: sometimes(20, yes),
      fastClock: sometimes(20, host),
      steps: weighted([1, stepsOf(operation)], [3, stepsOf(weighted([3, operation], [2, fault]))]),
    })
    .map((fields) => JSON.parse(JSON.stringify({ seed, ...fields })));
