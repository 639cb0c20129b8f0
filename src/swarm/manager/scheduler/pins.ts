/**
 * `skein.placement.stay`: on which node each slot has its data. Pure. The pins are in the cluster object and name volumes and
 * services, so they outlast tasks, services, nodes and leaders.
 */
import { create } from "@bufbuild/protobuf";
import {
  type Node,
  type Service,
  type Task,
  type VolumePin,
  VolumePinSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { serviceOptions } from "../../labels.ts";
import { storageName, storageOf } from "../../storage.ts";
import type { Reader } from "../../store/memory.ts";
import { isGlobal, isInvalid } from "../tasks.ts";
import { placeAvoidingPressure } from "./disk-pressure.ts";
import type { NodeInfo } from "./nodes.ts";
import type { Placed } from "./place.ts";

/** Bounds the cluster object, which is rewritten with each new pin. */
export const MAX_PINS = 5_000;

export const isBindPath = (source: string): boolean => source.startsWith("/");

export const serviceName = (service: Service): string => service.spec?.annotations?.name ?? "";

/** Uses the service's current labels, since changing one replaces no task. A global service's tasks never move. */
export const stays = (service: Service): boolean =>
  !isGlobal(service) && serviceOptions(service.spec?.annotations?.labels).stay;

export const storedPins = (view: Reader): readonly VolumePin[] => view.all("cluster")[0]?.volumePins ?? [];

/** Local volumes and writable bind mounts, named alike for all tasks of a slot. */
export const pinnedSources = (task: Task): string[] =>
  storageOf({ ...task, id: "", nodeId: "" })
    .filter(({ source, writable, isLocalVolume }) => isLocalVolume || (writable && isBindPath(source)))
    .map(({ source }) => source);

/**
 * The pins that bind a slot for one source; any of their nodes will do. The service that first used a volume places its replicas
 * freely, since each node has a volume of that name. Other services follow it. Bind mounts are not followed: unrelated services
 * mount the same socket or log directory.
 */
function pinsOf(pins: readonly VolumePin[], name: string, slot: bigint, source: string): VolumePin[] {
  const all = pins.filter((pin) => pin.source === source);
  const own = all.filter((pin) => pin.serviceName === name && pin.slot === slot);
  if (own.length > 0 || isBindPath(source) || all[0]?.serviceName === name) return own;
  const sameSlot = all.find((pin) => pin.slot === slot);
  return sameSlot ? [sameSlot] : all;
}

/** For each of the task's sources that is pinned, its pins. */
export const boundBy = (pins: readonly VolumePin[], name: string, task: Task): VolumePin[][] =>
  pinnedSources(task)
    .map((source) => pinsOf(pins, name, task.slot, source))
    .filter((found) => found.length > 0);

export const allows = (bound: readonly VolumePin[][], node: Node): boolean =>
  bound.every((pins) => pins.some(({ nodeId }) => nodeId === node.id));

/** The pins with this task's slot pinned to `node`; the same array if it already is. */
export function withPins(pins: readonly VolumePin[], name: string, task: Task, node: Node): readonly VolumePin[] {
  let result = pins;
  for (const source of pinnedSources(task)) {
    const at = result.findIndex((pin) => pin.source === source && pin.serviceName === name && pin.slot === task.slot);
    if (result[at]?.nodeId === node.id) continue;
    const hostname = node.description?.hostname ?? "";
    const pin = create(VolumePinSchema, { source, serviceName: name, slot: task.slot, nodeId: node.id, hostname });
    result = at < 0 ? [...result, pin] : result.with(at, pin);
  }
  return result;
}

/** Drops the oldest pins of removed services until the limit is met; undefined if it cannot be. */
export function withinLimit(pins: readonly VolumePin[], view: Reader): readonly VolumePin[] | undefined {
  let excess = pins.length - MAX_PINS;
  if (excess <= 0) return pins;
  const kept = pins.filter((pin) => view.byName("service", pin.serviceName) !== undefined || excess-- <= 0);
  return kept.length <= MAX_PINS ? kept : undefined;
}

export const PINS_FULL = `too many pinned volumes: the limit is ${MAX_PINS}`;

/** Schedules tasks. Those of pinned services are scheduled one at a time, so that each sees the earlier pins. */
export class PinnedPlacer {
  readonly #view: Reader;
  #pins: readonly VolumePin[];

  constructor(view: Reader, pins = storedPins(view)) {
    this.#view = view;
    this.#pins = pins;
  }

  /** Like `place`. `service` is the tasks' service. */
  placeAll(
    tasks: readonly Task[],
    all: NodeInfo[],
    now: number,
    service = this.#view.get("service", tasks[0]?.serviceId ?? ""),
  ): Placed[] {
    if (!service || !stays(service)) return [placeAvoidingPressure(tasks, all, now, this.#view)];
    return tasks.map((task) => this.#place(service, task, all, now));
  }

  #place(service: Service, task: Task, all: NodeInfo[], now: number): Placed {
    const name = serviceName(service);
    const refuse = (explanation: string): Placed => ({ placements: [], unplaced: [task], explanation });
    const bound = boundBy(this.#pins, name, task);
    const allowed = all.filter(({ node }) => allows(bound, node));
    const placed = placeAvoidingPressure([task], all, now, this.#view, allowed);
    const info = allowed.find(({ node }) => node.id === placed.placements[0]?.nodeId);
    if (!info) return bound.length === 0 ? placed : refuse(this.#explain(bound, allowed, placed));
    const pins = withinLimit(withPins(this.#pins, name, task, info.node), this.#view);
    if (!pins) {
      info.remove(task.id);
      return refuse(PINS_FULL);
    }
    this.#pins = pins;
    return placed;
  }

  #explain(bound: readonly VolumePin[][], allowed: readonly NodeInfo[], { explanation }: Placed): string {
    const byNode = Map.groupBy(bound.flat(), ({ nodeId }) => nodeId);
    const places = [...byNode].map(([nodeId, pins]) => {
      const node = this.#view.get("node", nodeId);
      const name = node?.description?.hostname || pins[0]?.hostname || nodeId;
      const sources = [...new Set(pins.map(({ source }) => storageName(source)))].join(" and ");
      return `${node ? "" : "removed "}node ${name}, which has ${sources}`;
    });
    const waiting = `waiting for ${places.join(", and ")}`;
    if (allowed.some(({ node }) => !isInvalid(node))) return `${waiting}: ${explanation}`;
    return allowed.length === 0 && byNode.size > 1 ? `${waiting}: no node has them all` : waiting;
  }
}
