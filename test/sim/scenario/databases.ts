/** Generates what people do every day with services that have volumes, and mostly no label. */
import * as fc from "fast-check";
import { hostNames } from "../cluster/cluster.ts";
import { oneOf, sometimes, weighted, yes } from "./choices.ts";
import type { Step } from "./types.ts";
import { type Definition, serviceNames } from "./workload.ts";

const a = oneOf("a");
const member = oneOf("a", "b", "c");
const host = oneOf(...hostNames);
const step = (fields: Record<string, fc.Arbitrary<unknown>>) =>
  fc.record({ ...fields, wait: sometimes(40, oneOf(0, 1, 4)) });
const always = (...steps: Step[]) => fc.constant(steps);

const server = oneOf("usual image", "own image");

const database = {
  database: sometimes(75, server),
  mount: oneOf("volume", "volume", "shared volume"),
  stay: sometimes(15, fc.boolean()),
  fromCompose: sometimes(20, yes),
  healthCheck: sometimes(40, yes),
  startFirst: sometimes(20, yes),
  onFailure: sometimes(25, oneOf("rollback")),
};

const followAdvice = fc.record({ do: oneOf("follow the advice"), choice: oneOf(0, 1, 2), wait: oneOf(30) });
const oldFile = step({ do: oneOf("deploy the first file"), prune: sometimes(40, yes) });
const startOver = fc.tuple(
  always({ do: "stack rm", wait: 4 }),
  sometimes(60, fc.record({ do: oneOf("volume rm"), service: a, wait: oneOf(0, 4) })),
  sometimes(30, step({ do: oneOf("pause", "drain"), host })),
  always({ do: "deploy" }),
);

const everyDay = (service: fc.Arbitrary<string>) =>
  weighted(
    [3, step({ fault: oneOf("partition", "power loss"), host: service, seconds: oneOf(10, 45) })],
    [1, step({ fault: oneOf("container crash"), host: service })],
    [1, step({ fault: oneOf("leader change") })],
    [2, host.map((name) => ["drain", "activate"].map((action) => ({ do: action, host: name })))],
    [2, step({ do: oneOf("edit all and deploy", "deploy") })],
    [2, step({ do: oneOf("move", "update --force", "rollback"), service })],
    [1, step({ do: oneOf("pin", "unpin", "release"), service })],
    [1, step({ do: oneOf("edit and deploy"), service, change: oneOf({ program: "crashes while starting" }) })],
    [2, startOver],
    [2, followAdvice],
  );

function subject(
  stack: fc.Arbitrary<object>,
  opening: fc.Arbitrary<unknown>,
  service: fc.Arbitrary<string>,
  ...steps: [number, fc.Arbitrary<unknown>][]
) {
  return (anyStep: fc.Arbitrary<unknown>) =>
    fc.record({
      stack,
      secondWorker: sometimes(20, yes),
      historyLimit: sometimes(60, oneOf(0, 1)),
      steps: fc
        .tuple(
          opening,
          fc.array(sometimes(85, weighted([4, weighted(...steps)], [4, everyDay(service)], [1, anyStep])), {
            minLength: 5,
            maxLength: 5,
          }),
        )
        .map((chosen) => chosen.flat(4).filter(Boolean)),
    });
}

const single = (fields: Record<string, fc.Arbitrary<unknown>> = {}) =>
  fc.record({ a: fc.record({ ...database, ...fields }) });
const scale = (service: fc.Arbitrary<string>, ...counts: number[]) =>
  step({ do: oneOf("scale"), service, replicas: oneOf(...counts) });
const edit = (service: fc.Arbitrary<string>, ...changes: Definition[]) =>
  step({ do: oneOf("edit and deploy"), service, change: oneOf(...changes) });

/** Scaling an unpinned service down can leave any of its slots. */
const soleSlot = fc.tuple(
  always({ do: "unpin", service: "a", wait: 1 }, { do: "scale", service: "a", replicas: 3 }),
  always({ do: "drain", host: "a" }, { do: "scale", service: "a", replicas: 1, wait: 4 }),
  always({ do: "pin", service: "a", wait: 4 }),
);

const unlabelled = subject(
  single({ mount: weighted([5, database.mount], [1, oneOf("external volume")]) }),
  sometimes(25, soleSlot),
  a,
  [2, edit(a, { stay: false }, { stay: null }, { constraint: "node.hostname==w1" })],
  [2, step({ do: oneOf("pin", "unpin"), service: a })],
  [2, fc.tuple(scale(a, 0), sometimes(30, step({ do: oneOf("volume rm"), service: a })), scale(a, 1))],
  [2, startOver],
);

const renamed = oneOf("a", "b");
const renames = subject(
  single(),
  fc.tuple(
    step({
      do: oneOf("rename"),
      service: a,
      to: oneOf("b"),
      prune: sometimes(40, yes),
      changesVariable: sometimes(50, yes),
      changesImage: sometimes(40, yes),
    }),
  ),
  renamed,
  [4, oldFile],
  [2, step({ do: oneOf("deploy"), prune: sometimes(50, yes) })],
  [2, scale(renamed, 0, 0, 1)],
  [1, step({ do: oneOf("remove"), service: renamed })],
);

const growth = subject(
  single({
    mount: oneOf("volume", "volume", "volume", "volume per slot"),
    replicaVolumes: sometimes(25, oneOf("separate")),
    multipleWriters: sometimes(15, yes),
    maxPerNode: sometimes(15, oneOf(1, 2)),
  }),
  scale(a, 2, 3),
  a,
  [3, scale(a, 0, 1, 2, 3)],
  [3, edit(a, { replicas: 3 }, { replicas: 3, replicaVolumes: "separate" }, { replicas: 2, multipleWriters: true })],
  [2, followAdvice],
);

const role = (release: number): Definition => ({ mount: "shared volume", twin: true, release });

const groupStacks: Record<string, Definition>[] = [
  // A web server, a worker and a proxy that reads.
  {
    a: { mount: "shared volume", secondMount: "static files" },
    b: { mount: "shared volume" },
    c: { mount: "read-only static files" },
  },
  // The proxy is all that connects the two others.
  {
    a: { mount: "shared volume" },
    b: { mount: "static files" },
    c: { mount: "read-only volume", secondMount: "read-only static files", replicas: 2 },
  },
  { a: { mount: "shared volume" }, b: role(1), c: role(2) },
  // The members of a cluster.
  {
    a: { mount: "shared volume", database: "usual image", constraint: "node.hostname==w1" },
    b: { ...role(1), database: "usual image", constraint: "node.role==manager" },
  },
  // A later deploy can join these two groups.
  { a: { mount: "shared volume" }, b: { mount: "static files" }, c: {} },
];

const groups = subject(
  fc
    .tuple(oneOf(...groupStacks), sometimes(25, yes))
    .map(([stack, fromCompose]) =>
      Object.fromEntries(Object.entries(stack).map(([name, definition]) => [name, { ...definition, fromCompose }])),
    ),
  always(),
  member,
  [3, step({ do: oneOf("move", "move", "release"), service: member })],
  [3, edit(oneOf("c"), { mount: "shared volume", secondMount: "read-only static files" })],
  [2, fc.tuple(step({ do: oneOf("remove"), service: member }), always({ do: "deploy" }))],
  [2, scale(member, 0, 1, 2)],
);

/** A database in a bind mount or in an anonymous volume, or another program in a bind mount. */
const otherStorage = subject(
  fc.record({
    a: weighted(
      [3, fc.record({ ...database, mount: oneOf("local directory") })],
      [2, fc.record({ ...database, database: server, mount: oneOf("image's volume", "anonymous volume") })],
    ),
  }),
  always(),
  renamed,
  [3, scale(a, 0, 1, 2, 3)],
  [3, step({ fault: oneOf("container crash"), host: a })],
  [
    2,
    step({
      do: oneOf("rename"),
      service: a,
      to: oneOf("b"),
      prune: sometimes(40, yes),
      changesImage: sometimes(50, yes),
    }),
  ],
  [2, host.map((name) => ({ do: "prune", host: name }))],
  [1, oldFile],
);

/** The shapes of public stacks. `c` is the worker that is added later. */
export const publicStacks: Record<string, Record<"a" | "b" | "c", Definition>> = {
  "an application, its cron and a worker in one image": { a: role(0), b: role(1), c: role(2) },
  "a web server, a database and a worker": {
    a: { mount: "shared volume" },
    b: { mount: "volume", database: "usual image" },
    c: role(1),
  },
  "a database that shares its backups, and a worker": {
    a: { mount: "volume", database: "own image", secondMount: "static files" },
    b: { mount: "static files" },
    c: { mount: "static files", twin: true },
  },
  "an API, a proxy that reads, and a worker": {
    a: { mount: "shared volume", secondMount: "static files" },
    b: { mount: "read-only static files" },
    c: { ...role(1), secondMount: "static files" },
  },
  "two readers, and a worker that writes for both": {
    a: { mount: "read-only volume" },
    b: { mount: "read-only static files" },
    c: { mount: "shared volume", secondMount: "static files" },
  },
  "a scheduler and workers in one project directory": {
    a: { mount: "shared directory" },
    b: { mount: "shared directory", twin: true, release: 1 },
    c: { mount: "shared directory", twin: true, release: 2 },
  },
};

const slowDeploy = fc.record({ do: oneOf("deploy"), gap: oneOf(0, 1, 4, 12) });

const growingStacks = subject(
  fc.tuple(oneOf(...Object.values(publicStacks)), sometimes(25, yes)).map(([{ a, b, c }, fromCompose]) => ({
    a: { ...a, fromCompose },
    b: { ...b, fromCompose },
    c: { ...c, fromCompose, replicas: 0 },
  })),
  fc.tuple(
    sometimes(
      60,
      fc.tuple(
        always({ do: "stack rm" }, ...serviceNames.map((service): Step => ({ do: "volume rm", service, wait: 1 }))),
        slowDeploy,
      ),
    ),
    edit(oneOf("c"), { replicas: 1 }, { replicas: 3 }),
  ),
  member,
  [4, scale(oneOf("c"), 0, 1, 3)],
  [4, fc.tuple(always({ do: "stack rm", wait: 4 }), slowDeploy)],
);

export const databaseSubjects = [unlabelled, renames, growth, groups, otherStorage, growingStacks];
