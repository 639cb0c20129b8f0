/** Finds the unavailable nodes and the prerequisite services that a service's missing tasks are waiting for. Pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isDirty, tasksBySlot } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isUpdateWaiting } from "../../swarm/manager/deciding/records/update-status.ts";
import { meets, parseConstraints } from "../../swarm/manager/deciding/records/constraints.ts";
import {
  exitReason,
  isDesiredRunning,
  isInvalid,
  isLost,
  isOver,
  isRefused,
  stateOf,
} from "../../swarm/manager/common/tasks.ts";
import { prerequisitesOf } from "../../swarm/specs/start-order.ts";
import { hasDiskPressure } from "../../swarm/status/conditions.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { DataWaitRow, ServiceRow } from "./types.ts";

interface NodeLookups {
  readonly node: (id: string) => Node | undefined;
  readonly nodes: () => readonly Node[];
}

export function serviceWaits(
  service: Service,
  tasks: readonly Task[],
  dataWait: DataWaitRow | undefined,
  lookups: NodeLookups,
): Pick<ServiceRow, "waitsFor"> {
  const hold = service.startHold || (isUpdateWaiting(service) ? service.updateStatus?.message : "");
  const services = hold ? prerequisitesOf(service.spec).filter((name) => hold.split(/[\s,]+/).includes(name)) : [];
  const nodes = [...new Set(awaitedNodes(service, tasks, dataWait, lookups))];
  return nodes.length + services.length > 0 ? { waitsFor: { nodes, services } } : {};
}

/**
 * Returns the IDs of the nodes that explain a service's missing tasks. In order of preference, these are the node that
 * has the pinned data, the nodes that the tasks were displaced from, or the nodes that the constraints allow if all of
 * them are unavailable.
 */
function awaitedNodes(
  service: Service,
  tasks: readonly Task[],
  dataWait: DataWaitRow | undefined,
  lookups: NodeLookups,
): string[] {
  const isUnavailable = (node: Node) => isLost(node) || node.spec?.availability !== NodeSpec_Availability.ACTIVE;
  if (dataWait && dataWait.cause !== "update") {
    const named = ["lost", "inactive"].includes(dataWait.cause) ? lookups.nodes() : [];
    return named.filter((node) => nodeNameOf(node) === dataWait.node && isUnavailable(node)).map(({ id }) => id);
  }
  const isStranded = ({ nodeId }: Task) => nodeId !== "" && isLost(lookups.node(nodeId));
  const isMissing = (task: Task) =>
    isDesiredRunning(task) && !isOver(task) && (stateOf(task) < TaskState.RUNNING || isStranded(task));
  const missing = tasks.filter(isMissing);
  if (missing.length === 0) return [];

  const displacedFrom = [...tasksBySlot(tasks).values()].flatMap((slot) => {
    const task = slot.findLast(isMissing);
    if (!task || isStranded(task)) return task?.nodeId ?? [];
    const previous = slot.findLast((other) => other !== task && other.nodeId !== "");
    const node = lookups.node(previous?.nodeId ?? "");
    if (!previous || !node) return [];
    if (hasDiskPressure(node) && /no space left/i.test(exitReason(previous))) return node.id;
    // Do not blame the node if the previous task failed or the spec has changed, since either may explain the outage.
    return isInvalid(node) && !exitReason(previous) && !isDirty(service, previous, node) ? node.id : [];
  });
  if (displacedFrom.length > 0 || service.startHold !== "" || !missing.some(isRefused)) return displacedFrom;
  const allowed = nodesMeetingConstraints(service, lookups.nodes());
  return allowed.every(isUnavailable) ? allowed.map(({ id }) => id) : [];
}

/** Includes nodes that are down or drained, because they may return. */
export function nodesMeetingConstraints(service: Service, nodes: readonly Node[]): Node[] {
  return nodesMeeting(service.spec?.task?.placement?.constraints ?? [], nodes);
}

/** Appends the constraints that no node meets to the scheduler's error, whose Docker wording does not name them. */
export function withUnmetConstraints(error: string, service: Service, lookups: NodeLookups): string {
  if (!error.startsWith("no suitable node")) return error;
  const nodes = lookups.nodes();
  const constraints = service.spec?.task?.placement?.constraints ?? [];
  if (constraints.length === 0 || nodesMeeting(constraints, nodes).length > 0) return error;
  const unmet = constraints.filter((constraint) => nodesMeeting([constraint], nodes).length === 0);
  return `${error}; no node has ${unmet.join(" or ") || constraints.join(" and ")}`;
}

function nodesMeeting(expressions: readonly string[], nodes: readonly Node[]): Node[] {
  try {
    const constraints = parseConstraints(expressions);
    return nodes.filter((node) => meets(node, constraints));
  } catch {
    return [];
  }
}
