/** Generates scenarios. Each optional part shrinks to its absence, so a counterexample names only what matters. */
import * as fc from "fast-check";
import { hostNames } from "../cluster/cluster.ts";
import { changingWorlds } from "./changing-worlds.ts";
import { oneOf, sometimes, stayLabel, weighted, yes } from "./choices.ts";
import { databaseSubjects } from "./databases.ts";
import type { Scenario, Step } from "./types.ts";
import {
  constraints,
  type Definition,
  imageKinds,
  mounts,
  otherLabels,
  programs,
  reservations,
  serviceNames,
} from "./workload.ts";

const host = oneOf(...hostNames);
const service = oneOf(...serviceNames);
const program = oneOf(...Object.keys(programs));
const mount = weighted([1, oneOf("volume", "shared volume", "nfs", "plugin")], [1, oneOf(...Object.keys(mounts))]);
const constraint = oneOf(...Object.keys(constraints));
const port = oneOf("host", "ingress");
const label = oneOf(...otherLabels);

const reserve = oneOf(...Object.keys(reservations));

const rollout = {
  startFirst: sometimes(40, yes),
  parallelism: sometimes(25, oneOf(2, 0)),
  delay: sometimes(25, oneOf(3, 8)),
  monitor: sometimes(20, oneOf(1, 20)),
  failureRatio: sometimes(20, oneOf(0.25, 0.5)),
};
const rollback = sometimes(30, fc.record({ ...rollout, onFailure: sometimes(30, oneOf("continue")) }));

const traits = fc.record({
  mode: sometimes(22, oneOf("global", "job", "global job")),
  replicas: sometimes(50, oneOf(2, 3, 4)),
  image: sometimes(55, oneOf(...imageKinds)),
  download: sometimes(15, oneOf(12)),
  program: sometimes(25, program),
  healthCheck: sometimes(50, yes),
  grace: sometimes(20, oneOf(10, 70)),
  mount: sometimes(65, mount),
  ...rollout,
  onFailure: sometimes(30, oneOf("rollback", "continue")),
  rollback,
  restart: sometimes(20, oneOf("on-failure", "none")),
  restartDelay: sometimes(20, oneOf(2, 12)),
  attempts: sometimes(20, oneOf(1, 2)),
  window: sometimes(30, oneOf(12, 60)),
  maxConcurrent: sometimes(40, oneOf(1, 2)),
  constraint: sometimes(20, constraint),
  spreadOverZones: sometimes(20, yes),
  maxPerNode: sometimes(12, oneOf(1, 2)),
  reserve: sometimes(15, reserve),
  platform: sometimes(10, oneOf("amd64", "arm64")),
  port: sometimes(25, port),
  network: sometimes(40, yes),
  serves: sometimes(60, oneOf("clients", "clients and peers")),
  secret: sometimes(20, yes),
  stay: stayLabel(15, 40),
  after: sometimes(30, yes),
  label: sometimes(25, label),
  trial: sometimes(8, oneOf(false)),
});

/** Combinations that are common in real stacks, and too rare among independent traits. */
const archetypes: Definition[] = [
  { mount: "volume", healthCheck: true },
  { mount: "volume", stay: true },
  { mount: "volume", stay: false },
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
  mistyped: sometimes(15, fc.boolean()),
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

const access = oneOf("live", "stopped", "replace");
const jobProgram = sometimes(40, oneOf("slow one-shot", "crashes while starting"));
const deadline = sometimes(20, oneOf(0, 8));

const operation = weighted(
  [5, step({ do: oneOf("edit and deploy"), service, change })],
  [3, step({ do: oneOf("scale"), service, replicas: oneOf(0, 1, 2, 4) })],
  [4, step({ do: oneOf("rebuild and deploy", "rebuild and update --image", "build without pushing"), service })],
  [3, step({ do: oneOf("update --force", "rollback"), service })],
  [1, step({ do: oneOf("remove", "release"), service })],
  [1, step({ do: oneOf("pin", "pin", "unpin"), service })],
  [6, step({ do: oneOf("drain", "activate"), host })],
  [3, step({ do: oneOf("prune", "keep pruning", "pause", "change zone"), host })],
  [1, step({ do: oneOf("rejoin"), host: oneOf("w1") })],
  [1, step({ do: oneOf("move"), service })],
  [1, step({ do: oneOf("move volumes off"), host })],
  [1, step({ do: oneOf("run a job"), service, access, program: jobProgram })],
  [1, step({ do: oneOf("deploy the first file") })],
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

const outsideChange = weighted(
  [
    2,
    step({ outside: oneOf("the old versions stop working"), service, how: sometimes(40, oneOf("is never healthy")) }),
  ],
  [1, step({ outside: oneOf("the new version starts to work"), service })],
  [2, step({ outside: oneOf("a dependency is down"), service, seconds })],
  [2, step({ outside: oneOf("a node is sick"), service, host, seconds: sometimes(60, seconds) })],
);

const anyStep = weighted([12, operation], [8, fault], [1, outsideChange]);
const swarm = {
  secondWorker: sometimes(20, yes),
  fastClock: sometimes(20, host),
  historyLimit: sometimes(60, oneOf(0, 1)),
};

/** Some have no faults, because a fault excuses much that is wrong in a healthy swarm. */
const mixed = fc.record({
  stack: fc.record({ a: sometimes(99, definition), b: sometimes(90, definition), c: sometimes(60, definition) }),
  ...swarm,
  steps: weighted([1, stepsOf(operation)], [3, stepsOf(anyStep)]),
});

/** Service `a` has the options of one subject, and most steps exercise them. Independent choices rarely get that far. */
const focused = (options: Record<string, fc.Arbitrary<unknown>>, ...steps: [number, fc.Arbitrary<unknown>][]) =>
  fc.record({
    stack: fc.record({ a: fc.record(options), b: sometimes(35, weighted([1, definition], [1, fc.record(options)])) }),
    ...swarm,
    steps: fc
      .array(sometimes(85, weighted([4, weighted(...steps)], [1, anyStep])), { minLength: 8, maxLength: 8 })
      .map((chosen) => chosen.flat().filter(Boolean)),
  });

const a = oneOf("a");
const edit = (fields: Record<string, fc.Arbitrary<unknown>>) =>
  fc.record({ do: oneOf("edit and deploy"), service: a, change: fc.record(fields), wait: oneOf(40, 15, 4) });
const scale = step({ do: oneOf("scale"), service: a, replicas: oneOf(1, 2, 3, 5) });
const election = step({ fault: oneOf("leader change") });
const outage = step({ fault: oneOf("partition", "power loss"), host: a, seconds: oneOf(10, 45) });
const maintenance = fc
  .tuple(step({ do: oneOf("drain"), host, deadline }), sometimes(40, anyStep), step({ do: oneOf("rebalance") }))
  .map(([drain, other, rebalance]) => [
    drain,
    other,
    { do: "activate", host: Reflect.get(drain, "host"), wait: 1 },
    rebalance,
  ]);

const drainDuringUpdate = fc.tuple(fc.boolean(), host).map(([startFirst, one]): Step[] => [
  { do: "edit and deploy", service: "a", change: { program: "server", healthCheck: true, startFirst }, wait: 1 },
  { do: "drain", host: one },
  { do: "activate", host: one },
]);

const updates = focused(
  {
    mode: sometimes(15, oneOf("global")),
    replicas: oneOf(2, 4),
    healthCheck: sometimes(60, yes),
    ...rollout,
    onFailure: sometimes(60, oneOf("rollback", "continue")),
    rollback,
    restart: sometimes(30, oneOf("none")),
  },
  [5, edit({ program: weighted([1, oneOf("server")], [1, program]) })],
  [2, step({ do: oneOf("rollback", "update --force"), service: a })],
  [2, drainDuringUpdate],
  [1, election],
);

const releases = focused(
  {
    mode: sometimes(15, oneOf("global")),
    replicas: oneOf(1, 3, 4),
    image: sometimes(50, oneOf(...imageKinds)),
    download: oneOf(6, 12),
    mount: sometimes(40, oneOf("volume", "volume per slot", "nfs")),
    stay: stayLabel(15, 40),
    port: sometimes(25, oneOf("host")),
    reserve: sometimes(25, reserve),
    maxPerNode: sometimes(25, oneOf(1)),
    constraint: sometimes(25, constraint),
    spreadOverZones: sometimes(20, yes),
    ...rollout,
    startFirst: sometimes(15, yes),
    onFailure: sometimes(60, oneOf("rollback", "continue")),
    restart: sometimes(15, oneOf("none")),
  },
  [6, step({ do: oneOf("rebuild and deploy", "rebuild and update --image"), service: a })],
  [3, edit({ mistyped: fc.boolean() })],
  [1, step({ do: oneOf("rollback"), service: a })],
  [1, step({ do: oneOf("deploy the first file") })],
  [2, step({ do: oneOf("drain"), host: a, deadline })],
  [1, step({ fault: oneOf("container crash"), host: a })],
  [1, step({ fault: oneOf("registry refuses", "registry hangs"), seconds })],
  [1, scale],
  [1, election],
);

const badRelease = weighted(
  [3, edit({ program: oneOf("crashes while starting"), mistyped: oneOf(false) })],
  [2, edit({ program: oneOf("crashes later", "never healthy", "cannot start", "works on one node") })],
  [2, edit({ mistyped: yes, constraint: sometimes(20, constraint) })],
);
const goodRelease = edit({ program: oneOf("server"), mistyped: oneOf(false) });
const rollBack = step({ do: oneOf("rollback"), service: a });
const reaction = weighted(
  [3, step({ do: oneOf("deploy") })],
  [1, step({ do: oneOf("update --force", "rebuild and deploy"), service: a })],
  [2, scale],
  [2, step({ do: oneOf("drain"), host: a, deadline })],
  [3, step({ fault: oneOf("container crash"), host: a })],
  [2, rollBack],
  [1, outage],
  [1, election],
);

const badReleases = focused(
  {
    mode: sometimes(15, oneOf("global")),
    replicas: oneOf(1, 3, 4),
    image: sometimes(25, oneOf(...imageKinds)),
    healthCheck: sometimes(35, yes),
    mount: sometimes(30, oneOf("volume", "volume per slot", "nfs")),
    stay: stayLabel(10, 45),
    maxPerNode: sometimes(20, oneOf(1)),
    port: sometimes(10, oneOf("host")),
    attempts: sometimes(15, oneOf(1, 2)),
    label: sometimes(25, oneOf("skein.failover.delay=1m")),
    ...rollout,
    onFailure: sometimes(25, oneOf("rollback", "continue")),
    rollback: fc.record({ ...rollout, parallelism: oneOf(1, 2, 0) }),
  },
  [4, fc.tuple(badRelease, reaction)],
  [2, reaction],
  [2, fc.tuple(goodRelease, sometimes(40, outage), rollBack)],
);

/** Releases that need a bind source, a reservation, a port or a platform that few nodes can offer, or none. */
const demands = focused(
  {
    mode: sometimes(20, oneOf("global")),
    replicas: oneOf(1, 2, 4),
    mount: oneOf("tmpfs", "tmpfs", "volume"),
    stay: stayLabel(15, 40),
    port: sometimes(30, oneOf("host")),
    reserve: sometimes(40, reserve),
    constraint: sometimes(50, constraint),
    ...rollout,
    startFirst: sometimes(10, yes),
    onFailure: sometimes(50, oneOf("rollback", "continue")),
  },
  [4, edit({ readsHostPath: oneOf(true, true, false) })],
  [5, edit({ reserve, port: sometimes(40, port), platform: sometimes(20, oneOf("amd64", "arm64")) })],
  [2, step({ do: oneOf("deploy the first file", "edit all and deploy") })],
  [1, step({ do: oneOf("rollback", "remove"), service: oneOf("a", "b") })],
  [2, step({ do: oneOf("pause", "drain", "activate"), host })],
  [1, scale],
  [1, election],
);

/** Only the rollback of several working replicas shows whose settings it has. */
const rollbacks = focused(
  {
    replicas: oneOf(3, 4),
    ...rollout,
    parallelism: oneOf(2, 0),
    rollback: fc.record({ ...rollout, parallelism: oneOf(1) }),
  },
  [2, fc.tuple(goodRelease, rollBack)],
  [1, reaction],
);

const drains = focused(
  {
    replicas: oneOf(4, 6),
    healthCheck: sometimes(70, yes),
    mount: sometimes(25, oneOf("nfs")),
    spreadOverZones: sometimes(50, yes),
    ...rollout,
  },
  [3, maintenance],
  [1, step({ do: oneOf("drain"), host: a, deadline })],
  [1, scale],
);

const restarts = focused(
  {
    mode: sometimes(40, oneOf("global", "job", "global job")),
    replicas: sometimes(50, oneOf(2, 3)),
    maxConcurrent: sometimes(50, oneOf(1, 2)),
    program: sometimes(60, program),
    mount: sometimes(50, oneOf("volume", "nfs")),
    stay: sometimes(65, oneOf(false)),
    restart: sometimes(40, oneOf("on-failure", "none")),
    restartDelay: sometimes(50, oneOf(2, 12)),
    attempts: sometimes(60, oneOf(1, 2)),
    window: sometimes(40, oneOf(12, 60)),
    label: sometimes(20, oneOf("skein.failover.delay=0s", "skein.failover.delay=1m")),
  },
  [3, outage],
  [2, step({ fault: oneOf("container crash"), host: a })],
  [1, edit({ program })],
  [1, election],
);

const freezes = focused(
  {
    mode: sometimes(15, oneOf("global", "job")),
    replicas: sometimes(50, oneOf(3)),
    program: oneOf("slow to start", "server"),
    healthCheck: sometimes(80, yes),
    mount: sometimes(30, oneOf("volume", "nfs")),
    stay: stayLabel(15, 40),
    label: sometimes(30, oneOf("skein.failover.delay=0s")),
    ...rollout,
  },
  [5, step({ fault: oneOf("partition"), host: a, seconds: oneOf(4, 8, 20) })],
  [2, edit({ program })],
  [1, scale],
  [1, election],
);

const deployWithoutOneNode = host.map((one): Step[] => [
  { do: "remove", service: "a", wait: 0 },
  { do: "pause", host: one, wait: 0 },
  { do: "deploy", wait: 4 },
  { do: "activate", host: one },
]);

const placement = focused(
  {
    mode: sometimes(25, oneOf("global")),
    replicas: oneOf(2, 3, 5),
    constraint: sometimes(50, weighted([1, oneOf("node.labels.zone==east")], [1, constraint])),
    spreadOverZones: sometimes(40, yes),
    maxPerNode: sometimes(25, oneOf(1, 2)),
    reserve: sometimes(50, reserve),
    platform: sometimes(20, oneOf("amd64", "arm64")),
    port: sometimes(15, oneOf("host")),
    mount: sometimes(35, oneOf("volume", "volume per slot")),
    stay: sometimes(65, oneOf(false)),
  },
  [3, scale],
  [3, step({ do: oneOf("change zone", "pause", "activate"), host })],
  [1, step({ do: oneOf("update --force"), service: a })],
  [1, edit({ constraint })],
  [2, deployWithoutOneNode],
  [1, maintenance],
);

const databases = focused(
  {
    mount: oneOf("volume", "volume per slot", "shared volume"),
    stay: stayLabel(40, 15),
    replicas: sometimes(25, oneOf(2)),
    image: sometimes(30, oneOf(...imageKinds)),
    healthCheck: sometimes(50, yes),
    grace: sometimes(20, oneOf(10)),
  },
  [5, step({ do: oneOf("move"), service: a, to: sometimes(40, host) })],
  [4, step({ do: oneOf("run a job"), service: a, access, program: jobProgram })],
  [1, fc.tuple(step({ do: oneOf("pause"), host: a }), step({ do: oneOf("run a job"), service: a, access }))],
  [3, step({ do: oneOf("keep pruning", "rejoin", "drain"), host: a })],
  [2, step({ do: oneOf("deploy the first file", "cancel the move") })],
  [2, edit({ stay: sometimes(30, fc.boolean()), program: sometimes(30, program) })],
  [1, step({ do: oneOf("release", "rollback"), service: a })],
  [2, outage],
);

const consents = sometimes(30, yes);
const moveVolumesOff = step({ do: oneOf("move volumes off"), host: a, consents });
const restore = step({
  do: oneOf("run a job"),
  service: a,
  access: oneOf("replace"),
  writesNothing: sometimes(40, yes),
  consents,
});

const checks = focused(
  {
    mount: oneOf("volume", "shared volume"),
    stay: stayLabel(35, 20),
    readsHostPath: sometimes(20, yes),
    nested: sometimes(25, yes),
    replicas: sometimes(20, oneOf(0, 2)),
    healthCheck: sometimes(50, yes),
  },
  [3, moveVolumesOff],
  [3, fc.tuple(moveVolumesOff, weighted([1, fault], [1, step({ do: oneOf("pause", "drain"), host })]))],
  [1, fc.tuple(step({ do: oneOf("pause"), host: a }), moveVolumesOff, step({ do: oneOf("cancel the move") }))],
  [2, restore],
  [2, fc.tuple(outage, restore)],
  [1, fc.tuple(restore, step({ do: oneOf("scale"), service: a, replicas: oneOf(1) }))],
  [1, step({ do: oneOf("run a job"), service: a, access, consents })],
  [1, edit({ stay: sometimes(30, fc.boolean()) })],
);

const pins = focused(
  {
    mount: oneOf("volume", "volume per slot", "shared volume", "directory"),
    stay: stayLabel(40, 20),
    replicas: sometimes(35, oneOf(2, 3)),
    constraint: sometimes(50, constraint),
    image: sometimes(30, oneOf(...imageKinds)),
    restart: sometimes(10, oneOf("none")),
    startFirst: sometimes(10, yes),
    onFailure: sometimes(30, oneOf("rollback")),
  },
  [5, edit({ constraint, stay: sometimes(15, fc.boolean()), program: sometimes(15, program) })],
  [3, step({ do: oneOf("pin", "pin", "unpin"), service: a })],
  [4, step({ do: oneOf("move", "release", "rollback"), service: a })],
  [2, fc.tuple(sometimes(50, step({ do: oneOf("remove"), service: a })), step({ do: oneOf("deploy the first file") }))],
  [2, step({ do: oneOf("keep pruning", "change zone", "drain"), host: a })],
  [1, step({ do: oneOf("run a job"), service: a, access })],
  [1, step({ do: oneOf("scale"), service: a, replicas: oneOf(0, 1, 3) })],
  [2, weighted([1, step({ fault: oneOf("container crash"), host: a })], [1, outage], [1, election])],
);

const moveToWorker = step({ do: oneOf("move"), service: a, to: oneOf("w1", "w2") });
const rejoin = step({ do: oneOf("rejoin"), announced: sometimes(50, yes), host: oneOf("a", "w1", "w2") });
const restoreElsewhere = fc.tuple(
  fc.record({ fault: oneOf("partition", "power loss"), host: a, seconds: oneOf(25, 45, 90), wait: oneOf(20) }),
  fc.constant({ do: "release", hold: true, service: "a", wait: 0 }),
  step({ do: oneOf("run a job"), service: a, access: oneOf("replace") }),
);
const restoreOldCopy = step({ do: oneOf("restore an old copy"), service: a });
const newGeneration = weighted([3, moveToWorker], [2, restoreElsewhere], [2, restoreOldCopy]);
const forgotten = fc
  .tuple(step({ do: oneOf("back up") }), newGeneration, sometimes(40, newGeneration), step({ do: oneOf("restore") }))
  .map((steps) => steps.flat());

/** What makes several copies of a volume, or changes the ID of the node that has one. */
const copies = focused(
  {
    mount: weighted([8, oneOf("volume", "volume per slot", "shared volume")], [1, oneOf("directory")]),
    stay: yes,
    replicas: sometimes(25, oneOf(2)),
    healthCheck: sometimes(30, yes),
  },
  [6, newGeneration],
  [3, forgotten],
  [3, rejoin],
  [
    2,
    fc.tuple(
      fc.record({ do: oneOf("move"), service: a, to: oneOf("w1", "w2"), wait: oneOf(1, 2, 3, 3.3, 3.6) }),
      rejoin,
    ),
  ],
  [2, fc.tuple(step({ do: oneOf("clone"), host: a }), sometimes(50, rejoin))],
  [2, step({ do: oneOf("repin"), service: a })],
  [1, scale],
  [1, outage],
).map((scenario) => ({ ...scenario, secondWorker: true }));

/** A pinned database, often with a twin, and what the check before a start guards it against. */
const starts = fc
  .tuple(
    fc.boolean(),
    focused(
      {
        mount: oneOf("shared volume"),
        database: sometimes(75, oneOf("usual image", "own image")),
        stay: sometimes(40, yes),
        fromCompose: oneOf(false),
        startFirst: sometimes(50, yes),
        multipleWriters: sometimes(15, yes),
        attempts: sometimes(20, oneOf(2)),
        onFailure: sometimes(30, oneOf("rollback")),
      },
      [4, step({ fault: oneOf("late disk"), host: a, seconds })],
      [3, step({ do: oneOf("update --force", "rebuild and deploy", "remove"), service: a })],
      [2, step({ do: oneOf("edit all and deploy", "deploy the first file") })],
      [1, step({ do: oneOf("scale"), service: a, replicas: oneOf(0, 1, 3) })],
      [2, weighted([1, step({ fault: oneOf("container crash"), host: a })], [1, outage], [1, election])],
    ),
  )
  .map(([twin, scenario]) => ({
    ...scenario,
    stack: { a: scenario.stack.a, ...(twin && { b: { ...scenario.stack.a, twin } }) },
  }));

const eitherTwin = oneOf("a", "b");
const stopAndReturn = fc
  .tuple(eitherTwin, oneOf(0.05, 4, 15), fc.boolean())
  .map(([service, wait, byFile]) => [
    { do: "scale", service, replicas: 0, wait },
    byFile ? { do: "deploy", wait: 15 } : { do: "scale", service, replicas: 1, wait: 15 },
  ]);

/** Twins that are scaled, reconfigured, and moved onto and off their common volume. */
const twins = fc
  .tuple(
    oneOf({}, {}, { replicas: 0 }, { mount: "volume" }),
    focused(
      {
        mount: oneOf("shared volume"),
        database: oneOf("usual image", "own image"),
        onFailure: sometimes(30, oneOf("rollback")),
      },
      [4, stopAndReturn],
      [2, step({ do: oneOf("scale"), service: eitherTwin, replicas: oneOf(0, 1, 2) })],
      [3, step({ do: oneOf("edit all and deploy", "deploy the first file") })],
      [2, step({ do: oneOf("change the volume"), service: eitherTwin })],
      [2, step({ do: oneOf("update --force", "rollback", "remove"), service: eitherTwin })],
      [2, weighted([1, step({ fault: oneOf("container crash"), host: eitherTwin })], [1, outage], [1, election])],
    ),
  )
  .map(([difference, scenario]) => ({
    ...scenario,
    stack: { a: scenario.stack.a, b: { ...scenario.stack.a, twin: true, ...difference } },
  }));

const prerequisites: Definition[] = [
  { healthCheck: true, replicas: 2 },
  { mode: "job", program: "slow one-shot" },
  { program: "slow one-shot", restart: "on-failure" },
  { restart: "on-failure" },
];

const startOrder = fc
  .tuple(
    oneOf(...prerequisites),
    focused(
      { replicas: oneOf(1, 3), ...rollout },
      [4, step({ do: oneOf("edit all and deploy") })],
      [2, edit({ program: oneOf("server", "quick one-shot", "crashes while starting") })],
      [2, step({ do: oneOf("rollback", "update --force"), service: oneOf("a", "b") })],
      [1, step({ do: oneOf("drain"), host: oneOf("b") })],
      [1, step({ fault: oneOf("container crash"), host: oneOf("b") })],
    ),
  )
  .map(([first, scenario]) => ({ ...scenario, stack: { a: first, b: { ...scenario.stack.a, after: true } } }));

const kinds: fc.Arbitrary<object>[] = [
  releases,
  updates,
  drains,
  restarts,
  freezes,
  placement,
  databases,
  checks,
  startOrder,
  pins,
  copies,
  badReleases,
  demands,
  rollbacks,
  starts,
  twins,
  ...databaseSubjects.map((subject) => subject(anyStep)),
];

/** Every other seed is a focused one. The others take turns between rollouts in a changing world and a mix of everything. */
function kindOf(seed: number): fc.Arbitrary<object> {
  if (seed % 2 === 0) return kinds[(seed / 2) % kinds.length] ?? mixed;
  return seed % 4 === 1 ? mixed : changingWorlds(Math.floor(seed / 4), anyStep);
}

export const scenarios = (seed: number): fc.Arbitrary<Scenario> =>
  kindOf(seed).map((fields) => JSON.parse(JSON.stringify({ seed, ...fields })));
