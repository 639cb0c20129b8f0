/** Runs one scenario, and returns the invariants that it violated. Only one may run at a time in a process. */
import { inspect } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimCluster } from "./cluster/cluster.ts";
import { describeChange } from "./event-log.ts";
import { isLooping, remainingProblems, slotsThatCouldWork } from "./invariants/convergence.ts";
import type { Observer } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { DEFAULT_WAIT_S, type Scenario, type Step } from "./scenario/types.ts";
import { SimWorld, type Violation } from "./world.ts";

/** A drain's deadline, the time for its last replacement to start, and a margin. */
const CONVERGE_MS = 25 * 60_000;
const QUIET_MS = 30_000;
const CHECK_MS = 5_300;

export interface SimResult {
  /** The first violation of each invariant. */
  readonly violations: readonly Violation[];
  readonly log: readonly string[];
}

interface SimOptions {
  /** A violation ends the run, unless its invariant is among these. */
  readonly ignored?: readonly string[];
  readonly beforeStart?: (cluster: SimCluster) => void;
  readonly afterStart?: (swarm: Observer) => void;
  /** Called when the wait of each of the scenario's steps is over. */
  readonly afterStep?: (swarm: Observer) => void;
}

export async function simulate(scenario: Scenario, options: SimOptions = {}): Promise<SimResult> {
  const { ignored = [], beforeStart, afterStart, afterStep } = options;
  using world = new SimWorld(scenario);
  const { cluster, swarm } = world;
  const violations = () => world.violations.filter(({ invariant }) => !ignored.includes(invariant));
  beforeStart?.(cluster);
  await world.start();
  afterStart?.(swarm);
  const steps: Step[] = [{ do: "deploy" }, { do: "back up", wait: 0 }, ...scenario.steps];
  for (const step of steps) {
    if (violations().length > 0) break;
    await take(world, step);
    if (scenario.steps.includes(step)) afterStep?.(swarm);
  }
  await cluster.time.advanceAsync(Math.max(cluster.faultyUntil, world.outside.changesUntil, cluster.now) - cluster.now);
  const problem = await settle(swarm, () => violations().length > 0);
  if (problem) world.violate(problem.invariant, problem.message);
  for (const error of cluster.errors) world.violate("nothingThrows", inspect(error));
  return { violations: violations(), log: cluster.log };
}

/** Replaces a service's name, where a step expects a host, with a host on which that service runs. */
function withHost(swarm: Observer, step: Step): Step {
  if (!("host" in step) || swarm.cluster.hosts.some(({ name }) => name === step.host)) return step;
  const container = swarm.running.find((one) => swarm.intentOf(swarm.taskOf(one)).name === step.host);
  return { ...step, host: container?.host ?? "w1" };
}

export async function take(world: SimWorld, given: Step): Promise<void> {
  const step = withHost(world.swarm, given);
  const { cluster, operator } = world;
  cluster.record(`STEP ${JSON.stringify(step)}`);
  if ("fault" in step) inject(cluster, step);
  else if ("outside" in step) world.outside.apply(step);
  else await world.finish(operator.perform(step));
  await cluster.time.advanceAsync((step.wait ?? DEFAULT_WAIT_S) * 1000);
}

/** Waits until the swarm has converged and stopped writing. Otherwise returns what is wrong. */
export async function settle(swarm: Observer, hasFailed: () => boolean): Promise<Violation | undefined> {
  const { cluster } = swarm;
  /** The last write for each service; "" for other objects. */
  const writes = new Map<string, { at: number; what: string }>();
  cluster.changes.on((change) => {
    // A task that waits for the operator's choice shows the current sizes and ages of the copies.
    const awaitsChoice = (task?: Task) => task?.status?.err.startsWith("waiting for a choice between");
    if (change.kind === "task" && awaitsChoice(change.old) && awaitsChoice(change.object)) return;
    const owner =
      "serviceId" in change.object ? change.object.serviceId : change.kind === "service" ? change.object.id : "";
    writes.set(owner, { at: cluster.now, what: describeChange(change) });
  });
  // Tasks that come and go also change their nodes' attachments, and the messages of services that wait for them.
  const isExpected = (owner: string, what: string) =>
    owner === "" || /skein\.after|no suitable node/.test(what)
      ? swarm.view.all("service").some(({ id }) => isLooping(swarm, id))
      : isLooping(swarm, owner);
  const deadline = cluster.now + CONVERGE_MS;
  await cluster.time.advanceAsync(QUIET_MS);
  while (!hasFailed()) {
    const write = [...writes].find(([owner, { at, what }]) => cluster.now - at < QUIET_MS && !isExpected(owner, what));
    const [problem = write && `the swarm keeps writing: ${write[1].what}`] = remainingProblems(swarm);
    const [broken] = slotsThatCouldWork(swarm);
    if (!problem && !broken) return undefined;
    if (broken && cluster.now > deadline) return { invariant: "aWorkingSpecEndsUpWorking", message: broken };
    if (problem && cluster.now > deadline) return { invariant: "slotsAreFilled", message: problem };
    await cluster.time.advanceAsync(CHECK_MS);
  }
  return undefined;
}
