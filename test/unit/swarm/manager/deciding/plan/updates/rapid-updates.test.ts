/**
 * Rapid updates: changes arrive milliseconds apart on a slow store, so they share commits with the manager's own
 * writes. The final state must match the last spec.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { clone, create } from "@bufbuild/protobuf";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  NetworkSpecSchema,
  NodeSpec_Availability,
  ServiceSpecSchema,
  type TaskSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { AllocatorState } from "../../../../../../../src/swarm/manager/deciding/allocator/state.ts";
import { isOnNode, isOver, isDesiredRunning, stateOf } from "../../../../../../../src/swarm/manager/common/tasks.ts";
import { versionOf } from "../../../../../../../src/swarm/store/objects.ts";
import { seedRange } from "../../../../../../support/long-form.ts";
import { random } from "../../../../../../support/random.ts";
import { createWorld, service, type World } from "../../../../support/world.ts";

const nodes = ["n1", "n2", "n3"];
const networks = ["a", "b"];
const MEMORY = 8n << 30n;
type Pick = ReturnType<typeof random>;

/** Each name has its mode. */
const modes = [
  () => ({ case: "global", value: {} }) as const,
  (count: bigint) => ({ case: "replicatedJob", value: { totalCompletions: count + 1n, maxConcurrent: 2n } }) as const,
  ...Array.from({ length: 3 }, () => (replicas: bigint) => ({ case: "replicated", value: { replicas } }) as const),
];

function specOf(pick: Pick, index: number) {
  const mode = modes[index]?.(BigInt(pick(4))) ?? assert.fail();
  const isJob = mode.case === "replicatedJob";
  const ports = [[], [{ targetPort: 80 }], [{ targetPort: 80, publishedPort: 8080 + pick(3) }]][pick(3)] ?? [];
  return service(0, {
    annotations: { name: `s${index}` },
    mode,
    endpoint: { ports },
    ...(!isJob && {
      update: { parallelism: BigInt(pick(3)), order: pick(2), monitor: { nanos: 1e7 }, failureAction: pick(3) },
    }),
    task: {
      runtime: { case: "container", value: { image: pick(5) ? `v${pick(3)}` : "bad" } },
      networks: networks.filter(() => pick(2)).map((target) => ({ target })),
      resources: { reservations: { memoryBytes: 1n << 23n } },
      restart: { condition: 2, delay: { nanos: pick(2) * 5e7 }, maxAttempts: 3n },
    },
  });
}

/** Many are refused, as for a port that is taken or a version that is over. */
async function act(world: World, pick: Pick): Promise<unknown> {
  const { control } = world;
  const index = pick(modes.length);
  const there = control.named("service", `s${index}`);
  const [node = "", network = ""] = [nodes[pick(3)], networks[pick(2)]];
  const fresh = specOf(pick, index);
  const what = pick(13);
  if (what === 0) return world.setNode(node, { availability: pick(3) });
  if (what === 1) return world.setNode(node, { state: pick(2) ? NodeStatus_State.DOWN : NodeStatus_State.READY });
  if (what === 12) return control.node(node) ? control.removeNode(node, true) : world.addNode(node, { memory: MEMORY });
  const known = control.named("network", network);
  if (!known) return control.createNetwork(create(NetworkSpecSchema, { annotations: { name: network } }));
  if (what === 2) return control.removeNetwork(known.id);
  if (!there?.spec) return control.createService(fresh);
  if (what < 6) return control.removeService(there.id);
  const spec = what < 9 ? fresh : { ...clone(ServiceSpecSchema, there.spec), mode: fresh.mode };
  return control.updateService(there.id, versionOf(there), spec, what === 11);
}

const isBad = (spec: TaskSpec | undefined) => spec?.runtime.case === "container" && spec.runtime.value.image === "bad";

function assertAsWanted(world: World, { id, spec, endpoint, updateStatus, jobStatus }: Service): void {
  assert.ok(spec);
  if (isBad(spec.task)) return;
  if (spec.mode.case === "replicatedJob") {
    const tasks = world.store.view.tasksOfService(id);
    const done = tasks.filter(
      (task) =>
        task.desiredState === TaskState.COMPLETE &&
        task.jobIteration?.index === jobStatus?.jobIteration?.index &&
        stateOf(task) === TaskState.COMPLETE,
    );
    assert.equal(done.length, Number(spec.mode.value.totalCompletions));
    assert.deepEqual(tasks.filter(isOnNode), []);
    return;
  }
  assert.doesNotMatch(updateStatus?.message ?? "", /paused|progress|started|rolled back/);
  const wanted = spec?.mode.case === "replicated" ? Number(spec.mode.value.replicas) : nodes.length;
  // What was ended before it had a node stays as it was.
  const isPast = (task: Task) => !isDesiredRunning(task) && stateOf(task) < TaskState.ASSIGNED;
  const running = world.store.view.tasksOfService(id).filter((task) => !isOver(task) && !isPast(task));
  assert.deepEqual(
    running.map((task) => `${TaskState[stateOf(task)]} ${task.status?.err ?? ""}`),
    Array(wanted).fill("RUNNING "),
  );
  const targets = spec?.task?.networks.map(({ target }) => target) ?? [];
  const on = [...(spec?.endpoint?.ports.length ? ["ingress"] : []), ...targets];
  assert.deepEqual(
    endpoint?.virtualIps.map(({ networkId }) => networkId),
    on,
  );
  for (const task of running) {
    assert.deepEqual(task.spec, spec?.task);
    assert.deepEqual(
      task.networks.map(({ network }) => network?.id),
      on,
    );
    assert.deepEqual([task.endpoint?.ports, task.endpoint?.virtualIps], [endpoint?.ports, endpoint?.virtualIps]);
  }
}

async function assertAtRest(world: World): Promise<void> {
  const { revision } = world.store;
  await world.run(5_000);
  assert.equal(world.store.revision, revision, "it does not come to rest");
}

async function story(seed: number): Promise<void> {
  const pick = random(seed);
  let slowest = 1;
  const world = await createWorld(() => pick(slowest));
  slowest = 2 + pick(12);
  using _ = { [Symbol.dispose]: () => world.close() };
  const { view } = world.store;
  const settled = async (work: readonly unknown[]) => {
    await world.run(60_000);
    await Promise.all(work);
  };
  world.fate = (task) => (isBad(task.spec) ? "fail" : task.jobIteration ? "complete" : "run");
  [world.startMs, world.stopMs] = [1 + pick(30), 1 + pick(30)];
  await settled([
    ...nodes.map((id) => world.addNode(id, { memory: MEMORY })),
    ...networks.map((name) => world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name } }))),
  ]);
  let done = 0;
  for (let round = 0; round < 60; round++) {
    act(world, pick).then(
      () => done++,
      () => {},
    );
    await world.run(pick(4) === 0 ? pick(100) : pick(6));
  }
  const well = { state: NodeStatus_State.READY, availability: NodeSpec_Availability.ACTIVE };
  await world.run(100);
  await settled(
    nodes.map((id) => (view.get("node", id) ? world.setNode(id, well) : world.addNode(id, { memory: MEMORY }))),
  );
  assert.ok(done > 20, "nearly all was refused");
  for (const one of view.all("service")) assertAsWanted(world, one);
  await assertAtRest(world);
  assert.deepEqual(world.allocator.state.dump(), AllocatorState.of(view, world.clock).dump());

  await settled(view.all("service").map(({ id }) => world.control.removeService(id)));
  assert.deepEqual(
    view.all("task").map((task) => `${TaskState[stateOf(task)]} ${task.nodeId}`),
    [],
  );
  for (const node of view.all("node")) assert.equal(node.attachments.length, 1);
  const runtime = { case: "container", value: { image: "large" } } as const;
  const all = service(nodes.length, { task: { runtime, resources: { reservations: { memoryBytes: MEMORY } } } });
  await settled([world.control.createService(all)]);
  for (const one of view.all("service")) assertAsWanted(world, one);
}

test("after rapid changes each service matches its last spec, and no allocation leaks", async () => {
  for (const seed of seedRange(30, 2000)) {
    await story(seed).catch((error) => assert.fail(`seed ${seed}: ${error.stack}`));
  }
});

type Change = NonNullable<Parameters<typeof service>[1]>;

/** Runs `story` with every gap up to 80 ms. Commits take 5 ms, and another write is always in flight. */
async function atEachMoment(story: (steps: Steps) => Promise<void>): Promise<void> {
  for (let gap = 0; gap < 80; gap++) {
    let commitMs = 0;
    const world = await createWorld(() => commitMs);
    using _ = { [Symbol.dispose]: () => world.close() };
    world.fate = (task) => (isBad(task.spec) ? "fail" : "run");
    world.startMs = world.stopMs = 10;
    for (const id of nodes) await world.addNode(id, { memory: MEMORY });
    for (const name of networks)
      await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name } }));
    await world.run(100);
    commitMs = 5;
    await story(new Steps(world, gap)).catch((error) => assert.fail(`after ${gap} ms: ${error.stack}`));
  }
}

/** What a user does with one service. Each step returns when it is written. */
class Steps {
  readonly #world: World;
  readonly #gap: number;

  constructor(world: World, gap: number) {
    this.#world = world;
    this.#gap = gap;
  }

  get #service(): Service | undefined {
    return this.#world.control.named("service", "web");
  }

  async #pass(isOver: () => boolean): Promise<void> {
    while (!isOver()) {
      void this.#world.setNode("n1", {});
      await this.#world.run(1);
    }
  }

  async #written(work: Promise<unknown>): Promise<void> {
    let isOver = false;
    const finished = work.finally(() => {
      isOver = true;
    });
    finished.catch(() => {});
    await this.#pass(() => isOver);
    await finished;
  }

  put(image: string, { task, ...change }: Change = {}, replicas = 3): Promise<void> {
    const runtime = { case: "container", value: { image } } as const;
    const restart = { condition: 2, delay: {}, maxAttempts: 2n };
    const spec = service(replicas, {
      annotations: { name: "web" },
      task: { runtime, restart, ...task },
      ...change,
    } as Change);
    const [{ control }, there] = [this.#world, this.#service];
    return this.#written(
      there ? control.updateService(there.id, versionOf(there), spec, false) : control.createService(spec),
    );
  }

  remove(): Promise<void> {
    return this.#written(this.#world.control.removeService(this.#service?.id ?? ""));
  }

  gap(): Promise<void> {
    let left = this.#gap;
    return this.#pass(() => left-- <= 0);
  }

  async rests(): Promise<void> {
    await this.#world.run(20_000);
    await assertAtRest(this.#world);
  }

  async settles(): Promise<void> {
    await this.rests();
    assertAsWanted(this.#world, this.#service ?? assert.fail());
  }
}

test("a service that is removed immediately releases its port and resources for the next", () =>
  atEachMoment(async (steps) => {
    const greedy = {
      endpoint: { ports: [{ targetPort: 80, publishedPort: 8080 }] },
      task: { resources: { reservations: { memoryBytes: MEMORY } } },
    };
    await steps.put("v1", greedy);
    await steps.gap();
    await steps.remove();
    await steps.put("v1", greedy);
    await steps.settles();
  }));

test("a service that goes back to a network has one virtual IP there, also for tasks that it has kept", () =>
  atEachMoment(async (steps) => {
    const on = (target: string) => ({ task: { networks: [{ target }] } });
    await steps.put("v1", on("a"));
    await steps.gap();
    await steps.put("v1", on("b"));
    await steps.gap();
    await steps.put("v1", on("a"));
    await steps.settles();
  }));

test("a service that republishes a port uses one number for it, including in retained tasks", () =>
  atEachMoment(async (steps) => {
    const publishing = (...targets: number[]) => ({
      endpoint: { ports: targets.map((targetPort) => ({ targetPort })) },
    });
    await steps.put("v1", publishing(80, 443));
    await steps.settles();
    await steps.put("v1", publishing(80));
    await steps.gap();
    await steps.put("v1", publishing(80, 443));
    await steps.settles();
  }));

test("an update that fails does not pause or roll back the next one", async () => {
  for (const failureAction of [0, 2]) {
    await atEachMoment(async (steps) => {
      await steps.put("v1");
      await steps.settles();
      await steps.put("bad", { update: { failureAction, order: 1 } });
      await steps.gap();
      // Refused where the service is being rolled back and has changed since it was read.
      await steps.put("v2").catch(() => steps.rests().then(() => steps.put("v2")));
      await steps.settles();
    });
  }
});

test("a failing start-first update that continues follows the restart policy, even right after another", () =>
  atEachMoment(async (steps) => {
    const update = { failureAction: 1, order: 1 };
    await steps.put("v1");
    await steps.settles();
    await steps.put("v2", { update });
    await steps.gap();
    await steps.put("bad", { update });
    await steps.settles();
  }));

test("an update is rolled out, also after a change of scale that shared its commit with the manager's own write", () =>
  atEachMoment(async (steps) => {
    await steps.put("v1", {}, 0);
    await steps.settles();
    await steps.put("v1", { endpoint: { ports: [{ targetPort: 80 }] } }, 0);
    await steps.gap();
    await steps.put("v1", { endpoint: { ports: [{ targetPort: 80 }] } }, 3);
    await steps.settles();
    await steps.put("v2", { endpoint: { ports: [{ targetPort: 80 }] } }, 3);
    await steps.settles();
  }));
