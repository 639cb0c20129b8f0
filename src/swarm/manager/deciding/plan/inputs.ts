/**
 * The inputs for planning one service: the store, the time and the leader's in-memory state. Planners get them as
 * `world`.
 */
import type { Cluster, Node, Rollout, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { timestampMs } from "../../common/defaults.ts";
import type { HasReported } from "../../common/report-times.ts";
import { stateOf } from "../../common/tasks.ts";
import { rolloutOf } from "../records/rollout.ts";
import type { SlotVolumes } from "./slot-volumes.ts";
import { memoize } from "../../../../base/collections/memo.ts";
import { slotTasks } from "../records/slot.ts";

/** A silent node is polled at this interval, because its next heartbeat does not trigger a new plan. */
const REPORT_CHECK_MS = 500;

export interface OrchestratorInputs {
  readonly service: Service;
  readonly rollout: Rollout;
  readonly view: Reader;
  readonly cluster: Cluster | undefined;
  readonly volumes: SlotVolumes;
  readonly node: (id: string) => Node | undefined;
  /** A preview shows the result of a change, without its waits. */
  readonly isPreview?: boolean;
  /** What the service's start or update is waiting for (`skein.after`), if anything. */
  readonly waitingFor: () => string | undefined;
  /** Whether another service starts after this one. */
  readonly isPrerequisite: () => boolean;
  /** Why this service cannot be rolled back; undefined if it can. */
  readonly rollbackObstacle: () => string | undefined;
  readonly hasReported: HasReported;
  /** Monotonic milliseconds, for delays. */
  readonly now: number;
  /** Wall-clock milliseconds, for timestamps. */
  readonly wall: number;
  /**
   * Converts a stored timestamp to monotonic time. The result is cached under `what`, so later clock steps do not
   * affect it.
   */
  readonly since: (what: string, stamp: number) => number;
  /** Asks for another plan at this monotonic time. */
  readonly wake: (at: number) => void;
}

/** The tasks that a plan reads, by slot. */
export const tasksOfSlots = memoize(({ service, view }: OrchestratorInputs) => slotTasks(service, view));

export type TimeInputs = Pick<OrchestratorInputs, "now" | "wall" | "since" | "wake">;

/** The time outside the orchestrator's loop, where only stored timestamps are known. */
export const storedTimes = (wall: number): TimeInputs => ({
  now: wall,
  wall,
  since: (_what, stamp) => Math.min(wall, stamp),
  wake: () => {},
});

/** Whether a monotonic time has come. If not, the service is planned again then. */
export function hasPassed(at: number, world: TimeInputs): boolean {
  if (at > world.now) world.wake(at);
  return at <= world.now;
}

/** When the managers recorded a task's current state, in monotonic milliseconds. */
export const stateSince = (task: Task, world: TimeInputs): number =>
  world.since(`${task.id} ${stateOf(task)}`, timestampMs(task.status?.appliedAt ?? task.meta?.updatedAt));

/** Whether a RUNNING task is known to have worked for `ms`: its node would have reported a failure by now. */
export function hasWorkedFor(task: Task, ms: number, world: OrchestratorInputs): boolean {
  if (task.status?.ending) return false;
  const since = stateSince(task, world);
  const isReported = world.hasReported(task.nodeId, since, since + ms);
  if (!hasPassed(since + ms, world)) return false;
  if (!isReported) world.wake(world.now + REPORT_CHECK_MS);
  return isReported;
}

/** The inputs for a single plan outside the orchestrator's loop, from the store alone. */
export function inputsFrom(service: Service, volumes: SlotVolumes, view: Reader, wall: number): OrchestratorInputs {
  return {
    service,
    rollout: rolloutOf(service),
    view,
    cluster: view.all("cluster")[0],
    volumes,
    node: (id) => view.get("node", id),
    waitingFor: () => undefined,
    isPrerequisite: () => false,
    rollbackObstacle: () => undefined,
    hasReported: () => true,
    ...storedTimes(wall),
  };
}
