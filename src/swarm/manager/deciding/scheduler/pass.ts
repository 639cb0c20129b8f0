/** One pass of the scheduler over pending tasks. It changes only the node set, so previews run it too. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { pushAll } from "../../../../base/collections/list.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { nodeNameOf, stoppedText } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import { followsDataTo } from "../records/predecessor.ts";
import { isDesiredRunning, isInvalid } from "../../common/tasks.ts";
import { FilterPipeline } from "./filters.ts";
import type { NodeInfo, NodeSet } from "./nodes.ts";
import { book, type Placement } from "./place.ts";
import { hasFreedPlace } from "./precedence.ts";
import type { PassRules } from "./rules.ts";

export type Decision = Placement & { readonly message: string };
export type Refuse = (task: Task, reason: string, cause?: string) => void;

interface PassInputs {
  readonly view: Reader;
  readonly nodes: NodeSet;
  readonly rules: PassRules;
  readonly now: number;
  readonly refuse: Refuse;
}

/** Why none of a service's tasks is assigned; "" if they are. */
export const serviceHold = (service: Service | undefined) =>
  service?.stopped ? stoppedText : (service?.startHold ?? "");

export function schedulePass(due: Task[], inputs: PassInputs): Decision[] {
  const { view, nodes, rules, now } = inputs;
  const holdOf = (task: Task) => serviceHold(view.get("service", task.serviceId));
  const [held, tasks] = split(due, (task) => holdOf(task) !== "");
  for (const task of held) inputs.refuse(task, holdOf(task));
  const [first, others] = split(tasks, (task) => rules.hasPrecedence(task));
  const placements = placeTogether(first, inputs);
  using _room = rules.keepRoomFrom(others, nodes, now);
  return placements.concat(placeTogether(others, inputs));
}

function placeTogether(tasks: Task[], { view, nodes, rules, now, refuse }: PassInputs): Decision[] {
  if (tasks.length === 0) return [];
  const placements: Decision[] = [];
  const hasPreference = (task: Task) =>
    task.preferredNodeId !== "" &&
    view.get("service", task.serviceId) !== undefined &&
    !rules.overridesPreference(task);
  const [preassigned, free] = split(tasks, (task) => task.nodeId !== "" || hasPreference(task));
  const all = nodes.all();
  for (const task of preassigned) {
    const info = nodes.get(task.nodeId || task.preferredNodeId);
    const pipeline = new FilterPipeline(task, all);
    const hold = info && rules.holdOn(task, info.node.id);
    if (info && !hold && pipeline.check(info)) {
      const message = "scheduler confirmed task can run on preassigned node";
      placements.push({ ...book(task, info), message });
    } else if (task.nodeId === "" && !(info && awaitsVacancy(task, info))) free.push(task);
    else if (hold) refuse(task, hold);
    else if (info && task.nodeId === "")
      refuse(task, `waiting for an earlier task to stop on node ${nodeNameOf(info.node)}`);
    else refuse(task, pipeline.explain(), pipeline.cause());
  }
  const groups = Map.groupBy(split(free, hasFreedPlace).flat(), (task) =>
    task.serviceId && !task.keptVersion
      ? `${task.serviceId}@${task.specVersion?.index ?? 0n} ${hasFreedPlace(task)}`
      : task.id,
  );
  const message = "scheduler assigned task to node";
  for (const placed of [...groups.values()].flatMap((group) => rules.placeAll(group, all, now))) {
    pushAll(
      placements,
      placed.placements.map((placement) => ({ ...placement, message })),
    );
    for (const task of placed.unplaced) refuse(task, placed.explanation, placed.cause);
  }
  return placements;
}

/**
 * Whether the task's preferred node is about to have room, because a replica is stopping there. That node has been
 * checked, and the others may lack a bind source. A task that goes to its data takes its predecessor's room at once.
 */
function awaitsVacancy(task: Task, { node, tasks }: NodeInfo): boolean {
  if (isInvalid(node) || task.origin || followsDataTo(task, node.id)) return false;
  const stopping = [...tasks.values()].filter(
    (other) => other.serviceId === task.serviceId && !isDesiredRunning(other),
  );
  // The orchestrator has given up waiting for the predecessor, so waiting for its room would keep the slot down.
  const isOverdue = task.desiredState === TaskState.RUNNING && stopping.some(({ slot }) => slot === task.slot);
  if (isOverdue) return (containerOf(task.spec)?.mounts ?? []).some(({ type }) => type === Mount_Type.BIND);
  return stopping.length > 0;
}

function split<T>(items: T[], test: (item: T) => boolean): [T[], T[]] {
  const yes: T[] = [];
  const no: T[] = [];
  for (const item of items) (test(item) ? yes : no).push(item);
  return [yes, no];
}
