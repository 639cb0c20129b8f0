/**
 * An update whose new task would wait for another writer, or for volumes on different nodes, takes no slot. The slot's
 * replacements keep its version meanwhile, so that a crash or a backup does not leave it stopped. Neither does an update
 * take a replica that has yet to get its own volume. This module is pure.
 */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { shellWord } from "../../../../../base/quoting.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { hasStarted, isJob } from "../../../common/tasks.ts";
import { isReleasedForUpdate, pinInputs } from "../pins/excluded-data.ts";
import { modelTask, stays } from "../../records/pinned.ts";
import { separationWait } from "../writers/replicas.ts";
import { writerWait } from "../writers/waits.ts";
import { bindingOf } from "./binding.ts";
import { referenceToNodeOf } from "../copies/advice.ts";

export function awaitedNodesText(bound: readonly VolumePin[][], view: Reader): string {
  const byNode = Map.groupBy(bound.flat(), ({ nodeId }) => nodeId);
  const places = [...byNode].map(([nodeId, pins]) => {
    const node = view.get("node", nodeId);
    const hostname = node?.description?.hostname || pins[0]?.hostname || nodeId;
    const sources = [...new Set(pins.map(({ source }) => storageName(source)))].join(" and ");
    return `${node ? "" : "removed "}node ${hostname}, which has ${sources}`;
  });
  return `waiting for ${places.join(", and ")}`;
}

/** Says what to do if no node has all of the volumes that the service `name` needs. */
export function splitDataWait(bound: readonly VolumePin[][], name: string, view: Reader): string | undefined {
  const pins = bound.flat();
  const hasAll = ({ nodeId }: VolumePin) => bound.every((list) => list.some((pin) => pin.nodeId === nodeId));
  if (pins.length === 0 || pins.some((pin) => hasAll(pin) || pin.nodeId === "")) return undefined;
  const moving = pins.findLast(
    ({ serviceName, source }) => serviceName !== name && !isBindPath(source) && view.byName("service", serviceName),
  );
  const staying = pins.find(({ nodeId }) => nodeId !== moving?.nodeId);
  const move =
    moving &&
    staying &&
    `skein service move ${moving.serviceName}.${moving.slot} ${shellWord(referenceToNodeOf(staying, view))}`;
  const advice = [
    move && `To bring them together, run '${move}'`,
    pins.some(({ serviceName }) => serviceName === name) &&
      "To give this service its own volume instead, set the label skein.replica.volumes=separate",
  ];
  return [`${awaitedNodesText(bound, view)}: no node has them all`, ...advice].filter(Boolean).join(". ");
}

/** A volume that is new to a slot must not take it away from a directory that it still mounts. */
function directoryWait(task: Task, next: Task, service: Service, view: Reader) {
  const { bound, yielded = [] } = bindingOf(next, service, view);
  if (yielded.length === 0) return undefined;
  const used = bindingOf(task, service, view).bound.flat();
  const left = yielded.filter((list) => list.some((pin) => used.includes(pin)));
  return left.length > 0 ? splitDataWait([...left, ...bound], nameOf(service), view) : undefined;
}

interface BlockedUpdate {
  readonly text: string;
  /** Not on a volume that the slot shares with a lower one: the update goes ahead there, and may migrate the data. */
  readonly keepsVersion: boolean;
}

/** Says what the service's spec would wait for in the slot of `task`, whose own version has run and need not wait. */
export function blockedUpdateOf(task: Task, service: Service, view: Reader): BlockedUpdate | undefined {
  if (!stays(service) || isJob(service) || task.desiredState === TaskState.REMOVE) return undefined;
  if (!hasStarted(task) && !task.keptVersion && !task.predecessor) return undefined;
  const waitOf = (version: Task) => {
    const { bound } = bindingOf(version, service, view);
    return writerWait(version, service, bound, view) ?? splitDataWait(bound, nameOf(service), view);
  };
  const next = { ...modelTask(service), slot: task.slot };
  const wait = waitOf(next) ?? directoryWait(task, next, service, view);
  const text = wait ?? separationWait(next, service, view);
  // A slot that was released for this update has no data with which its version could keep running.
  if (!text || waitOf(task) || isReleasedForUpdate(task, pinInputs(service, view))) return undefined;
  return { text, keepsVersion: wait !== undefined };
}
