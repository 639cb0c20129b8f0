/** Defines the rows of each watch topic, and which of them a change affects. */
import { invalid, notFound } from "../../base/errors.ts";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { EngineContext } from "../../engine/context.ts";
import { blockedPathsByNode } from "../health/blocked-paths.ts";
import { taskIdOf } from "../../engine/swarm/container.ts";
import { parseRfc3339 } from "../../engine/time.ts";
import { volumeRecordsOf } from "../rows/service-data.ts";
import { type TaskIndex, type ControlChange, isTask } from "./task-index.ts";
import { placementSource } from "./placement.ts";
import type { RowSource } from "./row-source.ts";
import { networkRow, nodeRow, serviceRow, taskRow, type SwarmRows } from "../rows/rows.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import type { RowCache } from "./row-cache.ts";
import { trafficSource } from "./traffic.ts";
import type { ContainerRow } from "./types.ts";
import { usageSource } from "./usage.ts";

/** The swarm state that is available on a manager. */
export interface Swarm {
  readonly control: ControlApi;
  readonly taskIndex: TaskIndex;
  readonly shared: RowCache;
}

export const nothing: RowSource = { ids: () => [], row: () => undefined, touched: () => [] };

const TYPE = "docker.swarmkit.v1.";

/** Heartbeats update nodes constantly. Only these changes can move tasks or appear in their rows. */
function isRelevantNodeChange({ object, old, action }: ControlChange): boolean {
  if (object.$typeName !== `${TYPE}Node` || old?.$typeName !== `${TYPE}Node`) return action !== "update";
  return object.status?.state !== old.status?.state || object.spec !== old.spec;
}

const idsOf = (objects: readonly { readonly id: string }[]) => objects.map(({ id }) => id);

function lookupsOf({ control }: Swarm, now: number): SwarmRows {
  return {
    node: (id) => control.node(id),
    network: (id) => control.network(id),
    nodes: () => control.nodes(),
    volumes: (name) => volumeRecordsOf(control, name),
    now,
  };
}

function services(swarm: Swarm, now: () => number): RowSource {
  const { control, taskIndex } = swarm;
  const pinned = () => idsOf(control.services().filter(stays));
  return {
    ids: () => idsOf(control.services()),
    row: (id) => {
      const service = control.service(id);
      return service && serviceRow(service, taskIndex.ofService(id), lookupsOf(swarm, now()));
    },
    touched: (change) => {
      const { object } = change;
      if (object.$typeName === `${TYPE}Service`) return [object.id];
      if (isTask(object)) return [object.serviceId];
      if (object.$typeName === `${TYPE}PinRecord`) return pinned();
      // The cluster object holds the volume moves. A job's run ends when its volumes are committed, and
      // whether a pinned slot waits depends on its pins and their nodes.
      if (change.old?.$typeName === `${TYPE}Cluster`)
        return [...change.old.volumeMoves.map(({ serviceId }) => serviceId), ...pinned()];
      if (object.$typeName !== `${TYPE}Node` || !isRelevantNodeChange(change)) return [];
      return [...new Set([...taskIndex.ofNode(object.id).map(({ serviceId }) => serviceId), ...pinned()])];
    },
    aged: () => {},
  };
}

function nodes({ control, taskIndex }: Swarm): RowSource {
  let paths: ReturnType<typeof blockedPathsByNode> | undefined;
  return {
    ids: () => idsOf(control.nodes()),
    row: (id) => {
      const node = control.node(id);
      paths ??= blockedPathsByNode(control.nodes());
      const blockedPaths = paths.get(id);
      return node && { ...nodeRow(node, taskIndex.ofNode(id)), ...(blockedPaths && { blockedPaths }) };
    },
    touched: ({ object, old }) => {
      if (object.$typeName === `${TYPE}Node`) {
        // A path appears in the rows of both of its ends.
        const affectsPaths = paths?.size !== 0 || object.blockedPaths.length > 0;
        if (affectsPaths) paths = undefined;
        return affectsPaths ? undefined : [object.id];
      }
      return isTask(object) ? [object.nodeId, ...(isTask(old) ? [old.nodeId] : [])] : [];
    },
  };
}

/** Node rows without task counts, which makes them cheap. */
export function nodesWithoutTaskCounts(swarm: Swarm | undefined): RowSource {
  if (!swarm) return nothing;
  const { control } = swarm;
  return {
    ids: () => idsOf(control.nodes()),
    row: (id) => {
      const node = control.node(id);
      return node && nodeRow(node, []);
    },
    touched: ({ object }) => (object.$typeName === `${TYPE}Node` ? [object.id] : []),
  };
}

function networks({ control }: Swarm): RowSource {
  return {
    ids: () => idsOf(control.networks().filter(({ driverState }) => driverState?.name === "overlay")),
    row: (id) => {
      const network = control.network(id);
      return network && networkRow(network, control.services());
    },
    touched: ({ object }) => {
      if (object.$typeName === `${TYPE}Network`) return [object.id];
      return object.$typeName === `${TYPE}Service` ? undefined : [];
    },
  };
}

/** The tasks of one service, or of one node. */
function tasks(swarm: Swarm, by: "serviceId" | "nodeId", ref: string, now: () => number): RowSource {
  const { control, taskIndex } = swarm;
  const all = () => (by === "serviceId" ? taskIndex.ofService(ref) : taskIndex.ofNode(ref));
  return {
    ids: () => idsOf(all()),
    row: (id) => {
      const task = control.task(id);
      return task?.[by] === ref ? taskRow(task, control.service(task.serviceId), lookupsOf(swarm, now())) : undefined;
    },
    touched: (change) => {
      const { object, old } = change;
      if (isTask(object)) return object[by] === ref || (isTask(old) && old[by] === ref) ? [object.id] : [];
      // Whether a task is up to date depends on its service and its node.
      if (object.$typeName === `${TYPE}Service`) return by === "nodeId" || object.id === ref ? undefined : [];
      return object.$typeName === `${TYPE}Node` && isRelevantNodeChange(change) ? undefined : [];
    },
  };
}

function containers({ registry }: EngineContext): RowSource {
  return {
    ids: () => registry.all().map(({ record }) => record.id),
    row: (id): ContainerRow | undefined => {
      const container = registry.byId(id);
      if (!container) return undefined;
      const { record, health } = container;
      const { state, config } = record;
      const time = state.status === "running" ? state.startedAt : state.finishedAt;
      return {
        id,
        name: record.name.replace(/^\//, ""),
        image: config.Image,
        state: state.status,
        health: health?.status ?? "",
        exitCode: state.exitCode,
        // Docker represents "never" as the year 1.
        since: Math.floor(Math.max(parseRfc3339(time) ?? 0, parseRfc3339(record.created) ?? 0)),
        task: taskIdOf(record),
        networks: Object.keys(record.networks),
      };
    },
    touched: () => [],
    touchedByEvent: ({ type, id, attributes }) => {
      if (type === "container") return [id];
      return type === "network" && attributes.container ? [attributes.container] : [];
    },
  };
}

/** Throws for an unknown topic, or if the topic's service or node does not exist. */
export function sourceOf(topic: string, swarm: Swarm | undefined, ctx: EngineContext): RowSource {
  const now = () => ctx.clock.now();
  const [kind = "", ref] = topic.split(/:(.*)/s);
  if (kind === "traffic" && ref) return trafficSource(ctx, ref);
  if (ref !== undefined) {
    if (ref === "" || (kind !== "tasks" && kind !== "node")) throw unknown(topic);
    if (!swarm) return nothing;
    const { control } = swarm;
    const found =
      kind === "tasks"
        ? (control.service(ref) ?? control.services().find((service) => nameOf(service) === ref))
        : (control.node(ref) ?? control.nodes().find((node) => nodeNameOf(node) === ref));
    if (!found) throw notFound(`${kind === "tasks" ? "service" : "node"} ${ref} not found`);
    return tasks(swarm, kind === "tasks" ? "serviceId" : "nodeId", found.id, now);
  }
  switch (kind) {
    case "services":
      return swarm ? swarm.shared.source(kind, () => services(swarm, now)) : nothing;
    case "nodes":
      return swarm ? nodes(swarm) : nothing;
    case "networks":
      return swarm ? networks(swarm) : nothing;
    case "placement":
      return swarm ? placementSource(swarm.control, swarm.taskIndex, now) : nothing;
    case "containers":
      return containers(ctx);
    case "load":
    case "usage":
      return usageSource(ctx, kind === "usage");
    default:
      throw unknown(topic);
  }
}

const unknown = (topic: string) =>
  invalid(
    `unknown topic ${JSON.stringify(topic)}: expected summary, services, nodes, networks, placement, containers, load, usage, flows, flows:SERVICE, traffic:SERVICE, tasks:SERVICE or node:NODE`,
  );
