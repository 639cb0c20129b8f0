/** When Docker's CLI reports the success of a global service's update. Its logic is that of `cli/command/service/progress`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { isUp } from "./invariants/observer.ts";
import { containerSpecOf, isOutdated } from "./invariants/specs.ts";
import type { Operation } from "./scenario/types.ts";
import { DEFAULT_MONITOR_S, type Definition } from "./scenario/workload.ts";
import { SimWorld } from "./world.ts";

interface ListedTask {
  NodeID: string;
  DesiredState: string;
  Status: { State: string };
}

const POLL_MS = 200;
const states =
  "new allocated pending assigned accepted preparing ready starting running complete shutdown failed rejected".split(
    " ",
  );
const release = (change: Definition = {}): Operation => ({ do: "edit and deploy", service: "a", change });

/** Polls as the CLI does, and returns how it ends. */
async function followProgress(world: SimWorld): Promise<"success" | "paused"> {
  const get = (url: string) => world.finish(world.operator.call("GET", url));
  const filters = encodeURIComponent(JSON.stringify({ service: ["app_a"], "_up-to-date": ["true"] }));
  const rank = (task: ListedTask) =>
    states.indexOf(task.DesiredState) * states.length + states.indexOf(task.Status.State);
  let convergedAt = Infinity;
  for (let polls = 0; polls < 2_000; polls++) {
    const state = (await get("/services/app_a")).UpdateStatus?.State ?? "";
    if (state.endsWith("paused")) return "paused";
    if (state === "completed" && convergedAt === Infinity) return "success";
    if (world.cluster.now >= convergedAt + DEFAULT_MONITOR_S * 1000) return "success";
    const listed: ListedTask[] = await get(`/tasks?filters=${filters}`);
    const tasks = listed
      .filter((task) => states.includes(task.DesiredState) && states.includes(task.Status.State))
      .sort((a, b) => rank(b) - rank(a));
    const byNode = [...new Map(tasks.map((task) => [task.NodeID, task])).values()];
    const isConverged =
      byNode.length > 0 && byNode.every((task) => task.DesiredState === "running" && task.Status.State === "running");
    convergedAt = isConverged ? Math.min(convergedAt, world.cluster.now) : Infinity;
    await world.cluster.time.advanceAsync(POLL_MS);
  }
  return assert.fail("the CLI never ends");
}

const slow = { delay: 8, rollback: { delay: 8 } };

/** The CLI follows the last operation. `updated` is the number of nodes that then run the spec. */
const cases: Record<string, { service: Definition; operations: Operation[]; updated: number; result?: string }> = {
  "an update": { service: {}, operations: [release()], updated: 3 },
  "a start-first update with a delay": { service: { ...slow, startFirst: true }, operations: [release()], updated: 3 },
  "a slow download": {
    service: { download: 12 },
    operations: [{ do: "rebuild and deploy", service: "a" }],
    updated: 3,
  },
  "a rollback": { service: slow, operations: [release(), { do: "rollback", service: "a" }], updated: 3 },
  "a paused node": { service: slow, operations: [{ do: "pause", host: "m2" }, release()], updated: 2 },
  "a drained node": { service: slow, operations: [{ do: "drain", host: "m2" }, release()], updated: 2 },
  "a constraint": { service: slow, operations: [release({ constraint: "node.role==manager" })], updated: 2 },
  "a failure after the first node": {
    service: { ...slow, healthCheck: true },
    operations: [release({ program: "works on one node" })],
    updated: 1,
    result: "paused",
  },
};

for (const [name, { service, operations, updated, result = "success" }] of Object.entries(cases)) {
  test(`the CLI waits for every eligible node: ${name}`, async () => {
    // With a history, the tasks of an earlier version would stand in for their nodes in a rollback.
    using world = new SimWorld({ seed: 1, historyLimit: 0, stack: { a: { mode: "global", ...service } } });
    await world.start();
    for (const [at, operation] of [{ do: "deploy" } as const, ...operations].entries()) {
      if (at > 0) await world.cluster.time.advanceAsync(60_000);
      await world.finish(world.operator.perform(operation));
    }
    assert.equal(await followProgress(world), result);
    const { view } = world.cluster;
    const stored = view.byName("service", "app_a") ?? assert.fail("the service is missing");
    const image = (spec: TaskSpec | undefined) => containerSpecOf(spec)?.image;
    const current = view
      .tasksOfService(stored.id)
      .filter((task) => isUp(task) && !isOutdated(task, stored) && image(task.spec) === image(stored.spec?.task));
    assert.equal(current.length, updated);
  });
}
