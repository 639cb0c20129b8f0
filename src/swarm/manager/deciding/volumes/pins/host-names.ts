/**
 * Keeps the host names of a Compose project's pinned replicas. Programs such as RabbitMQ store their data under that name, which
 * under Compose outlasts a restart. A slot's pins record the name of its last task, and the slot's next task gets it. The spec is
 * not involved, so recording a name replaces no task, and no rollback forgets it.
 */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { isComposeService } from "../../../../specs/compose-services.ts";
import { isGeneratedHostname, mayInspectItself } from "../../../../specs/generated-hostname.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { expandedSource, mountsOf } from "../../../../volumes/storage.ts";
import { lastStarted } from "../../plan/tasks/task.ts";
import { stays } from "../../records/pinned.ts";
import { changePins, pinsOfName } from "../../records/volume.ts";

const keepsHostnames = (service: Service): boolean => stays(service) && isComposeService(service);

const declaredHostname = (task: Task): string => expandedSource(task, containerOf(task.spec)?.hostname ?? "");

/** A task on the host's network has its node's name. */
const needsDefaultHostname = (task: Task): boolean =>
  task.networks.some(({ network }) => network?.spec?.annotations?.name === "host") || mayInspectItself(mountsOf(task));

/** The host name of a task's container, or "" if it has none yet or the user has chosen it. */
function generatedHostnameOf(task: Task | undefined): string {
  if (!task || needsDefaultHostname(task)) return "";
  const containerId = task.status?.runtimeStatus.value?.containerId ?? "";
  const name = declaredHostname(task) || task.keptHostname || containerId.slice(0, 12);
  return isGeneratedHostname(name) ? name : "";
}

/** The host name for a pinned task that is being assigned, or "" if the spec or the node decides. */
export function keptHostnameFor(task: Task, service: Service, view: Reader): string {
  if (!isComposeService(service) || declaredHostname(task) !== "" || needsDefaultHostname(task)) return "";
  return (
    pinsOfName(nameOf(service), view).find((pin) => pin.slot === task.slot && pin.taskHostname)?.taskHostname ?? ""
  );
}

/** Returns the pins that lack the host name of their slot's last task, each with that name. */
export function unrecordedHostnames(service: Service | undefined, view: Reader): Map<VolumePin, string> {
  const pins = service && keepsHostnames(service) ? pinsOfName(nameOf(service), view) : [];
  if (!service || pins.length === 0) return new Map();
  const slots = Map.groupBy(view.tasksOfService(service.id), (task) => task.slot);
  const names = pins.map((pin) => [pin, generatedHostnameOf(lastStarted(slots.get(pin.slot) ?? []))] as const);
  return new Map(names.filter(([pin, name]) => name !== "" && name !== pin.taskHostname));
}

/** Call this in the transaction that pins the service, or stores a task's status: the task may be deleted right after it. */
export function recordHostnames(tx: Transaction, serviceId: string): void {
  const names = unrecordedHostnames(tx.get("service", serviceId), tx);
  changePins(tx, [...names.keys()], (pin) => ({ ...pin, taskHostname: names.get(pin) ?? "" }));
}
