/** Compares the preview of each change with its outcome, in a swarm in which nothing else happens. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import { seedRange } from "../support/long-form.ts";
import { scenarioOf } from "./explore.ts";
import { hasExited, isLive, isPlaced, isUp, type Observer } from "./invariants/observer.ts";
import type { Scenario, Step } from "./scenario/types.ts";
import { take } from "./simulate.ts";
import { SimWorld } from "./world.ts";

const SEEDS = 4;
const LONG_SEEDS = 200;
const QUIET_MS = 15_000;
/** No task may change during a trial, or while a service waits for another. */
const QUIET_UPDATE_MS = 100_000;
const MAX_WAIT_MS = 200_000;

/** The task that each slot has on a node. A global service's slots are named after their nodes. */
function placements(swarm: Observer): Map<string, { id: string; node: string }> {
  const tasks = swarm.view.all("task").filter((task) => isLive(task) && isPlaced(task) && !task.jobIteration);
  return new Map(
    tasks.map(({ id, nodeId, slot, serviceAnnotations }) => {
      const node = swarm.view.get("node", nodeId)?.description?.hostname ?? "";
      return [`${serviceAnnotations?.name}.${slot || node}`, { id, node }];
    }),
  );
}

type Placements = ReturnType<typeof placements>;

function outcomeOf(slot: string, before: Placements, after: Placements): string {
  if (before.get(slot)?.id === after.get(slot)?.id) return "no change";
  return after.has(slot) ? "a new task" : "no task";
}

/** Describes each slot whose outcome is not the one that the plan states. */
function differences(swarm: Observer, plan: PlanView, before: Placements): string[] {
  const after = placements(swarm);
  const expected = new Map<string, string>();
  for (const { service, slot, from, to, what, why, staysDown } of plan.steps) {
    if (swarm.view.byName("service", service)?.jobStatus) continue;
    const name = `${service}.${slot || from || to}`;
    if (what !== "stops" && why === "") expected.set(name, "a new task");
    else if (before.has(name) && (what === "stops" || staysDown)) expected.set(name, "no task");
  }
  return [...new Set([...before.keys(), ...after.keys(), ...expected.keys()])].flatMap((slot) => {
    const promised = expected.get(slot) ?? "no change";
    const outcome = outcomeOf(slot, before, after);
    return promised === outcome ? [] : `${slot}: the preview says ${promised}, but the outcome is ${outcome}`;
  });
}

/** Returns the number of previews that it compared. */
async function compare(scenario: Scenario): Promise<number> {
  using world = new SimWorld(scenario);
  const { cluster, operator, swarm } = world;
  await world.start();
  let changedAt = 0;
  /** A program's exit is something else that happens. */
  let exitedAt = Number.NEGATIVE_INFINITY;
  swarm.onTask(() => {
    changedAt = cluster.now;
  });
  swarm.onTask((task, old) => {
    if (hasExited(task) && !(old && hasExited(old))) exitedAt = cluster.now;
  });
  const isQuietNow = () => {
    const isUpdating = swarm.view
      .all("service")
      .some(({ updateStatus, startHold }) => startHold !== "" || (updateStatus && !updateStatus.completedAt));
    const isUnderWay = (task: Task) =>
      isPlaced(task) && (!isUp(task) || task.jobIteration !== undefined || swarm.isDrained(task.nodeId));
    return (
      cluster.now - changedAt >= (isUpdating ? QUIET_UPDATE_MS : QUIET_MS) && !swarm.view.all("task").some(isUnderWay)
    );
  };
  const becomesQuiet = async () => {
    changedAt = cluster.now;
    const deadline = cluster.now + MAX_WAIT_MS;
    while (!isQuietNow() && cluster.now < deadline) await cluster.time.advanceAsync(3_000);
    return isQuietNow();
  };

  let plans: PlanView[] = [];
  let isPreviewed = true;
  const call = operator.call.bind(operator);
  operator.call = async (method, url, body, headers) => {
    const planUrl = url.replace(/^(\/(?:services|nodes)\/\w+)\/update/, "/skein/v1$1/plan");
    if (planUrl !== url) plans.push(await call(method, planUrl, body, headers));
    else if (method !== "GET" && !url.startsWith("/secrets")) isPreviewed = false;
    return call(method, url, body, headers);
  };

  let compared = 0;
  const operations = scenario.steps.filter((step) => "do" in step && !["restore", "keep pruning"].includes(step.do));
  for (const step of [{ do: "deploy" } as const, ...operations]) {
    const before = placements(swarm);
    // Whether a service with `skein.after` starts depends on how the programs of another behave.
    const held = swarm.view.all("service").flatMap(({ startHold, spec }) => (startHold ? spec?.annotations?.name : []));
    const begunAt = cluster.now;
    plans = [];
    isPreviewed = true;
    await take(world, { ...step, wait: 0 });
    const isQuiet = await becomesQuiet();
    // The updates of a deploy are each other's "something else".
    const [plan = plans[0], ...others] = plans.filter(({ steps }) => steps.length > 0);
    if (plan && others.length === 0 && isPreviewed && isQuiet && exitedAt < begunAt) {
      const context = `seed ${scenario.seed}, ${JSON.stringify(step)}\n${JSON.stringify(plan)}`;
      const found = differences(swarm, plan, before).filter(
        (text) => !held.some((name) => text.startsWith(`${name}.`)),
      );
      assert.ok(found.length === 0, [...found, context, ...cluster.log.slice(-40)].join("\n"));
      compared++;
    }
    // A swarm that does not come to rest, as with a crash loop, costs much time and yields no comparison.
    if (!isQuiet) break;
  }
  return compared;
}

const hosts = ["m1", "m2", "w1"];
const onEveryHost = (action: "drain" | "pause" | "activate" | "change zone"): Step[] =>
  hosts.map((host) => ({ do: action, host }));

test("a preview includes the tasks that are already waiting", async () => {
  const steps = [...onEveryHost("drain"), ...onEveryHost("activate")];
  assert.equal(await compare({ seed: 1, stack: { a: { mount: "volume" }, b: { replicas: 2 } }, steps }), steps.length);
});

test("a preview includes the waiting task of another service that gets the freed room", async () => {
  const definition = { reserve: "memory", replicas: 4 } as const;
  const steps = [0, 4, 0].map((replicas, at): Step => ({ do: "scale", service: at === 2 ? "b" : "a", replicas }));
  assert.equal(await compare({ seed: 1, stack: { a: definition, b: definition }, steps }), steps.length);
});

test("a preview includes the task that waits for the stopped writer of its volume", async () => {
  const stack = { a: { mount: "shared volume" }, b: { mount: "shared volume", twin: true } } as const;
  const scaleDown = (service: "a" | "b"): Step => ({ do: "scale", service, replicas: 0 });
  const steps: Step[] = [{ do: "remove", service: "b" }, scaleDown("a"), { do: "deploy" }, scaleDown("b")];
  assert.equal(await compare({ seed: 30, stack, secondWorker: true, historyLimit: 0, steps }), 2);
});

test("the preview of a drain does not send a task to a tombstone", async () => {
  const steps: Step[] = [{ do: "move", service: "a" }, { do: "unpin", service: "a" }, ...onEveryHost("drain")];
  assert.equal(await compare({ seed: 1, stack: { a: { mount: "volume" } }, steps }), hosts.length);
});

test("in generated scenarios, each preview agrees with the outcome", async () => {
  let compared = 0;
  for (const seed of seedRange(SEEDS, LONG_SEEDS)) {
    const scenario = await scenarioOf(seed);
    const steps = [...scenario.steps, ...onEveryHost("change zone"), ...onEveryHost("activate")];
    compared += await compare({ ...scenario, steps });
  }
  assert.ok(compared > 0);
});
