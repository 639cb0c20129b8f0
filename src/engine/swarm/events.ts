/** Converts changes of swarm objects into `docker events`, on managers. */
import { isDeepStrictEqual } from "node:util";
import {
  type Config,
  type Node,
  type Secret,
  type Service,
  type Task,
  VolumeMove_Kind,
  VolumeMove_Phase,
} from "#proto/docker/swarmkit/objects_pb.js";
import { type ContainerSpec, NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole, NodeStatus_State, TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { liftedPolicy } from "../../swarm/policy/warnings.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";
import type { ControlApi, StoreObject } from "../../swarm/types.ts";
import type { EngineEvent, Events } from "../types.ts";
import { nodePathEvents } from "./blocked-paths.ts";
import { recordOf } from "../../swarm/manager/deciding/jobs/record.ts";
import { lostPinWarning } from "../../swarm/volumes/pin-warnings.ts";

type Change = Parameters<Parameters<ControlApi["onChange"]>[0]>[0];
type Attributes = Record<string, string>;

/** The `.old` and `.new` attributes of a value, if it changed. */
function pair(name: string, before: string | undefined, after: string): Attributes {
  if (before === undefined || before === after) return {};
  return { ...(before !== "" && before !== "unknown" && { [`${name}.old`]: before }), [`${name}.new`]: after };
}

const imageOf = (service: Service): string => {
  const runtime = service.spec?.task?.runtime;
  return runtime?.case === "container" ? runtime.value.image : "";
};

const replicasOf = (service: Service): string => {
  const mode = service.spec?.mode;
  return mode?.case === "replicated" ? String(mode.value.replicas) : "";
};

const enumName = (names: Record<string, string | number>, value: number | undefined) =>
  String(names[value ?? 0] ?? "").toLowerCase();

/** The settings of a service that have no attributes of their own, by the names that an event gives them. */
function fieldsOf({ spec }: Service): Record<string, unknown> {
  const { annotations, task, mode, update, rollback, ...rest } = spec ?? {};
  const { runtime, forceUpdate, restart, ...ofTask } = task ?? {};
  const { image, imagePin, registryImage, pullOptions, labels, ...ofContainer } =
    runtime?.case === "container" ? runtime.value : ({} as Partial<ContainerSpec>);
  return {
    ...rest,
    ...ofTask,
    ...ofContainer,
    labels: annotations?.labels,
    containerLabels: labels,
    updatePolicy: update,
    rollbackPolicy: rollback,
    restartPolicy: restart,
    forcedRestarts: forceUpdate,
    mode: mode?.case === "replicated" ? undefined : mode,
  };
}

/** Clients differ in whether they leave out an empty structure. */
const isUnset = (value: unknown): boolean =>
  typeof value === "object" && value !== null
    ? Object.entries(value).every(([key, item]) => key === "$typeName" || (!Array.isArray(value) && isUnset(item)))
    : !value;

/** The attribute that names the changed settings. Their values may be secret. */
function changedFields(before: Record<string, unknown>, after: Record<string, unknown>): Attributes {
  const names = Object.keys({ ...before, ...after }).filter(
    (name) => !isDeepStrictEqual(before[name], after[name]) && !(isUnset(before[name]) && isUnset(after[name])),
  );
  return names.length > 0
    ? { changed: names.join(", ").replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`) }
    : {};
}

function serviceAttributes(service: Service, old: Service | undefined): Attributes {
  return {
    name: service.spec?.annotations?.name ?? "",
    ...pair("image", old && imageOf(old), imageOf(service)),
    ...pair("replicas", old && replicasOf(old), replicasOf(service)),
    ...(service.updateStatus &&
      pair(
        "updatestate",
        old && enumName(UpdateStatus_UpdateState, old.updateStatus?.state),
        enumName(UpdateStatus_UpdateState, service.updateStatus.state),
      )),
    ...(old &&
      old.specVersion?.index !== service.specVersion?.index &&
      changedFields(fieldsOf(old), fieldsOf(service))),
  };
}

function nodeAttributes(node: Node, old: Node | undefined): Attributes {
  return {
    name: node.spec?.annotations?.name || (node.description?.hostname ?? ""),
    ...pair("role", old && enumName(NodeRole, old.role), enumName(NodeRole, node.role)),
    ...pair(
      "availability",
      old && enumName(NodeSpec_Availability, old.spec?.availability),
      enumName(NodeSpec_Availability, node.spec?.availability),
    ),
    ...pair(
      "state",
      old && enumName(NodeStatus_State, old.status?.state),
      enumName(NodeStatus_State, node.status?.state),
    ),
    ...pair("leader", old && String(old.managerStatus?.leader ?? false), String(node.managerStatus?.leader ?? false)),
    ...(old && changedFields({ labels: old.spec?.annotations?.labels }, { labels: node.spec?.annotations?.labels })),
  };
}

/** `node` is the name of the task's node. */
function taskAttributes(task: Task, old: Task | undefined, node: string): Attributes {
  const { status } = task;
  const exitCode = status?.runtimeStatus.case === "container" ? status.runtimeStatus.value.exitCode : 0;
  const service = task.serviceAnnotations?.name ?? "";
  return {
    name: `${service}.${task.slot || task.nodeId}.${task.id}`,
    service,
    ...(task.nodeId !== "" && { node: node || task.nodeId }),
    ...pair("state", old && enumName(TaskState, old.status?.state), enumName(TaskState, status?.state)),
    ...pair("desired", old && enumName(TaskState, old.desiredState), enumName(TaskState, task.desiredState)),
    ...(status?.err && { error: status.err }),
    ...(exitCode !== 0 && { exitCode: String(exitCode) }),
  };
}

function is<N extends StoreObject["$typeName"]>(
  object: StoreObject | undefined,
  name: N,
): object is Extract<StoreObject, { $typeName: N }> {
  return object?.$typeName === name;
}

/** Converts a store change into an event. Changes of the cluster object produce none. */
export function eventOf(
  change: Change,
  nodeName: (id: string) => string = () => "",
): Pick<EngineEvent, "type" | "action" | "id" | "attributes" | "scope"> | undefined {
  const { object, old, action } = change;
  const about = (type: EngineEvent["type"], attributes: Attributes) =>
    ({ type, action, id: object.id, attributes, scope: "swarm" }) as const;
  const name = (annotations: { name: string } | undefined) => ({ name: annotations?.name ?? "" });
  if (is(object, "docker.swarmkit.v1.Service")) {
    const before = is(old, "docker.swarmkit.v1.Service") ? old : undefined;
    // The start or end of a job's run is not reported as a service update. The run's tasks have their own events.
    const isSameSpec = action === "update" && before?.specVersion?.index === object.specVersion?.index;
    if (isSameSpec && recordOf(object)) return undefined;
    const attributes = serviceAttributes(object, before);
    // Nor is the progress of a rollout's trial.
    const recordOfTrial = (service?: typeof object) => [service?.rollout, service?.proofs];
    const isProgress = isSameSpec && !isDeepStrictEqual(recordOfTrial(before), recordOfTrial(object));
    return isProgress && Object.keys(attributes).length === 1 ? undefined : about("service", attributes);
  }
  if (is(object, "docker.swarmkit.v1.Node")) {
    const attributes = nodeAttributes(object, is(old, "docker.swarmkit.v1.Node") ? old : undefined);
    // Heartbeats and descriptions update nodes constantly. Emit only when a reported attribute changes.
    if (action === "update" && Object.keys(attributes).length === 1) return undefined;
    return about("node", attributes);
  }
  if (is(object, "docker.swarmkit.v1.Network")) {
    if (action === "update") return undefined;
    return about("network", name(object.spec?.annotations));
  }
  if (is(object, "docker.swarmkit.v1.Task")) {
    const before = is(old, "docker.swarmkit.v1.Task") ? old : undefined;
    const attributes = taskAttributes(object, before, nodeName(object.nodeId));
    // Ignore status reports that change no state.
    if (action === "update" && !Object.keys(attributes).some((name) => name.endsWith(".new"))) return undefined;
    return about("task", attributes);
  }
  if (!isVersioned(object)) return undefined;
  // Tracking the retention of an earlier version changes nothing that a client sees.
  if (isVersioned(old) && old.versionOf === object.versionOf && old.unusedSinceMs !== object.unusedSinceMs)
    return undefined;
  return about(typeOf(object), name(object.spec?.annotations));
}

const isVersioned = (object: StoreObject | undefined): object is Secret | Config =>
  is(object, "docker.swarmkit.v1.Secret") || is(object, "docker.swarmkit.v1.Config");

const typeOf = (object: Secret | Config) => (is(object, "docker.swarmkit.v1.Secret") ? "secret" : "config");

/** The event for a secret or config whose content was replaced. Its ID is that of the previous version. */
function contentEventOf({ object, old }: Change): ReturnType<typeof eventOf> {
  if (!isVersioned(object) || !isVersioned(old) || old.versionOf !== "" || object.versionOf === "") return undefined;
  const attributes = { name: object.versionOf, previous: object.spec?.annotations?.name ?? "" };
  return { type: typeOf(object), action: "content_changed", id: object.id, attributes, scope: "swarm" };
}

/**
 * The event for a task placed away from its slot's local volumes. It is a service event, because task events are hidden
 * by default.
 */
export function moveEventOf({ action, object, old }: Change): ReturnType<typeof eventOf> {
  if (action !== "update" || !is(object, "docker.swarmkit.v1.Task") || object.volumeWarning === "") return undefined;
  if (is(old, "docker.swarmkit.v1.Task") && old.volumeWarning !== "") return undefined;
  const name = object.serviceAnnotations?.name ?? "";
  const attributes = { name, task: taskContainerName(object), warning: object.volumeWarning };
  return { type: "service", action: "volume_left", id: object.serviceId, attributes, scope: "swarm" };
}

const moveActions: Partial<Record<VolumeMove_Kind, Partial<Record<VolumeMove_Phase, string>>>> = {
  [VolumeMove_Kind.STOP]: { [VolumeMove_Phase.STOPPING]: "volume_users_stopping" },
  [VolumeMove_Kind.REPLACE]: {
    [VolumeMove_Phase.STOPPING]: "volume_users_stopping",
    [VolumeMove_Phase.COMMITTED]: "volume_replaced",
  },
  [VolumeMove_Kind.REINSTATE]: {
    [VolumeMove_Phase.STOPPING]: "volume_users_stopping",
    [VolumeMove_Phase.COMMITTED]: "volume_replaced",
  },
  [VolumeMove_Kind.MOVE]: {
    [VolumeMove_Phase.COPYING]: "move_started",
    [VolumeMove_Phase.STOPPING]: "move_stopping",
    [VolumeMove_Phase.COMMITTED]: "move_committed",
    [VolumeMove_Phase.ABORTED]: "move_aborted",
  },
};

/** The events of volume moves that have entered another phase. */
export function volumeMoveEventsOf({ object, old }: Change): ReturnType<typeof eventOf>[] {
  if (!is(object, "docker.swarmkit.v1.Cluster") || !is(old, "docker.swarmkit.v1.Cluster")) return [];
  return object.volumeMoves.flatMap((move) => {
    const action = moveActions[move.kind]?.[move.phase];
    if (!action || move.serviceId === "" || old.volumeMoves.find(({ id }) => id === move.id)?.phase === move.phase)
      return [];
    const attributes = {
      name: move.serviceName,
      slot: String(move.slot),
      move: move.id,
      from: move.sourceName,
      to: move.targetName,
      volumes: move.volumes.join(","),
      ...(move.error !== "" && { error: move.error }),
    };
    return { type: "service", action, id: move.serviceId, attributes, scope: "swarm" } as const;
  });
}

/** The event for a service whose network policy was removed by an update or a rollback. */
export function policyEventOf({ object, old }: Change): ReturnType<typeof eventOf> {
  if (!is(object, "docker.swarmkit.v1.Service") || !is(old, "docker.swarmkit.v1.Service")) return undefined;
  const warning = old.spec !== object.spec && liftedPolicy(old.spec, object.spec);
  if (!warning) return undefined;
  const attributes = { name: object.spec?.annotations?.name ?? "", warning };
  return { type: "service", action: "policy_removed", id: object.id, attributes, scope: "swarm" };
}

/** The event for a service whose pin begins or ends, by a command, an update or a rollback. */
export function pinEventOf({ object, old }: Change): ReturnType<typeof eventOf> {
  if (!is(object, "docker.swarmkit.v1.Service") || !is(old, "docker.swarmkit.v1.Service")) return undefined;
  if (stays(object) === stays(old)) return undefined;
  const warning = lostPinWarning(old, object);
  const attributes = { name: object.spec?.annotations?.name ?? "", ...(warning && { warning }) };
  return { type: "service", action: stays(object) ? "pin" : "unpin", id: object.id, attributes, scope: "swarm" };
}

/** The event for ticks of a job's schedule that started no run. */
export function skipEventOf({ object, old }: Change): ReturnType<typeof eventOf> {
  if (!is(object, "docker.swarmkit.v1.Service") || !is(old, "docker.swarmkit.v1.Service")) return undefined;
  const ticks = object.jobRuns?.ticks;
  const count = (ticks?.skipped ?? 0) - (old.jobRuns?.ticks?.skipped ?? 0);
  if (!ticks || count <= 0) return undefined;
  const name = object.spec?.annotations?.name ?? "";
  const tick = new Date(ticks.skippedMs).toISOString();
  const attributes = { name, tick, count: String(count), warning: ticks.skipReason };
  return { type: "service", action: "run_skipped", id: object.id, attributes, scope: "swarm" };
}

/** Forwards changes until the returned function is called. */
export function forwardEvents(control: ControlApi, events: Pick<Events, "emit">): () => void {
  return control.onChange((change) => {
    const event = eventOf(change, (id) => control.node(id)?.description?.hostname ?? "");
    if (event) events.emit(event);
    for (const extra of [
      moveEventOf(change),
      contentEventOf(change),
      policyEventOf(change),
      pinEventOf(change),
      skipEventOf(change),
      ...volumeMoveEventsOf(change),
    ])
      if (extra) events.emit(extra);
    const { object, old } = change;
    if (!is(object, "docker.swarmkit.v1.Node") || !is(old, "docker.swarmkit.v1.Node")) return;
    for (const path of nodePathEvents(object, old, () => control.nodes())) events.emit(path);
  });
}
