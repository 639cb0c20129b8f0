/**
 * Until all managers have this version, a leader of 0.6 may take over, so no default pin and no writer is recorded. A
 * task with a volume is replaced on its own node, and a slot that never ran waits. This module is pure.
 */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { shown } from "../../../../../base/text.ts";
import { managersBelowSchema, schemaVersionAfter } from "../../../../specs/schema-version.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { rpcError } from "../../../common/errors.ts";
import { isOnNode, isScaledToZero } from "../../../common/tasks.ts";
import type { Binding } from "../placement/binding.ts";
import { stays, staysByDefault } from "./pinned.ts";
import { hasPinRecords } from "./records.ts";

function upgradeAdvice(view: Reader): string {
  const names = managersBelowSchema(view.all("node"), schemaVersionAfter("volumes")).map(nodeNameOf);
  if (names.length === 0) return "the migration is under way";
  return `upgrade Skein on ${shown(names)}, or remove that manager: run 'skein hosts upgrade', or 'docker node demote NODE'`;
}

export function requirePinRecords(view: Reader): void {
  if (hasPinRecords(view)) return;
  throw rpcError("FailedPrecondition", `this needs every manager upgraded: ${upgradeAdvice(view)}`);
}

/** Whether a leader of 0.6 has recorded that the service takes turns with one that has precedence, or is on a node. */
export function yieldsToTwin({ id }: Service, view: Reader): boolean {
  return (view.all("cluster")[0]?.twinPairs ?? []).some(({ firstId, secondId, sideBySide }) => {
    if (sideBySide || (id !== firstId && id !== secondId)) return false;
    const twin = view.get("service", id === firstId ? secondId : firstId);
    const isPlaced = (serviceId: string) => view.tasksOfService(serviceId).some(isOnNode);
    if (!twin || isScaledToZero(twin) || isPlaced(id)) return false;
    return id === secondId || (stays(twin) && isPlaced(twin.id));
  });
}

export function migrationWait(task: Task, service: Service, { bound }: Binding, view: Reader): string | undefined {
  const isUsed = (pin: VolumePin) =>
    pin.serviceName === nameOf(service) && pin.slot === task.slot && !pin.provisional && !pin.predatesService;
  const hasRun = staysByDefault(service) ? task.predecessor !== undefined : bound.flat().some(isUsed);
  if (hasRun && !yieldsToTwin(service, view)) return undefined;
  return `waiting for all managers to have this version, before it uses a volume: ${upgradeAdvice(view)}`;
}
