/** The node and task rows of `skein show`, which only a manager can provide. */

import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { ShownNode, ServiceView } from "./types.ts";
import { nodeRow } from "../rows/rows.ts";

export function nodeRows(control: ControlApi): ShownNode[] {
  return control.nodes().map((node) => {
    const { id, role, state, availability, reachable, engine } = nodeRow(node, []);
    const hostname = hostnameOf(node);
    const address = addressOf(node);
    const optional = { ...(reachable !== undefined && { reachable }), ...(node.wasManager && { wasManager: true }) };
    return { id, hostname, address, role, state, availability, ...optional, engine };
  });
}

const hostnameOf = (node: Node): string => node.description?.hostname ?? "";
const addressOf = (node: Node): string => node.status?.addr || hostOfAddress(node.managerStatus?.addr ?? "");

/** Host names by address. */
export function hostnames(control: ControlApi | undefined): Map<string, string> {
  return new Map(control?.nodes().map((node) => [addressOf(node), hostnameOf(node)]));
}

/** The tasks of a service that should be running, sorted by name. */
export function taskRows(
  control: ControlApi,
  serviceId: string,
  announced: (task: Task) => boolean,
): NonNullable<ServiceView["tasks"]> {
  const service = control.service(serviceId)?.spec?.annotations?.name ?? serviceId;
  return control
    .tasks()
    .filter((task) => task.serviceId === serviceId && task.desiredState <= TaskState.RUNNING)
    .map((task) => {
      const node = control.node(task.nodeId);
      return {
        id: task.id,
        name: `${service}.${task.slot === 0n ? task.nodeId : task.slot}.${task.id}`,
        node: node ? hostnameOf(node) : task.nodeId,
        state: TaskState[task.status?.state ?? TaskState.NEW].toLowerCase(),
        message: task.status?.err || task.status?.message || "",
        announced: announced(task),
      };
    })
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}
