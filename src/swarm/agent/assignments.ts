/**
 * Parses the messages in which managers assign tasks, secrets and configs to this node. A stream begins with the
 * complete set of assignments. Each later message is an increment, and names the set that it applies to.
 */
import {
  AssignmentChange_AssignmentAction as Action,
  type AssignmentsMessage,
  AssignmentsMessage_Type as Type,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Config, Secret, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { StackChange } from "../../base/net/stack-names.ts";

/** A message split by kind. Secrets, configs and stacks are applied before tasks. */
export interface Changes {
  /** If true, anything not listed is no longer assigned. */
  readonly complete: boolean;
  readonly secrets: { put: Secret[]; remove: string[] };
  readonly configs: { put: Config[]; remove: string[] };
  readonly stacks: StackChange[];
  readonly tasks: { put: Task[]; remove: string[] };
  /** CSI volumes, which this agent cannot mount. */
  readonly volumes: string[];
}

export function assignmentChanges(message: AssignmentsMessage): Changes {
  const changes: Changes = {
    complete: message.type === Type.COMPLETE,
    secrets: { put: [], remove: [] },
    configs: { put: [], remove: [] },
    stacks: message.stackUpdates.map(({ stack, serviceId: id, entry }) => ({
      stack,
      id,
      entry: entry && {
        id,
        name: entry.name,
        networks: entry.networks.map((network) => ({ id: network.id, aliases: network.aliases })),
        isRemoved: entry.isRemoved,
      },
    })),
    tasks: { put: [], remove: [] },
    volumes: [],
  };
  for (const { assignment, action } of message.changes) {
    const item = assignment?.item;
    const put = action === Action.UPDATE;
    switch (item?.case) {
      case "secret":
        if (put) changes.secrets.put.push(item.value);
        else changes.secrets.remove.push(item.value.id);
        break;
      case "config":
        if (put) changes.configs.put.push(item.value);
        else changes.configs.remove.push(item.value.id);
        break;
      case "task":
        if (put) changes.tasks.put.push(item.value);
        else changes.tasks.remove.push(item.value.id);
        break;
      case "volume":
        changes.volumes.push(item.value.id);
        break;
      case undefined:
        break;
    }
  }
  return changes;
}

/** Whether `message` applies to the assignment set that this node has. `held` is its ID, or "" in a new stream. */
export function follows(held: string, message: AssignmentsMessage): boolean {
  return held === "" || message.appliesTo === held;
}
