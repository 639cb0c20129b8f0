/**
 * Finds the slots that a volume move includes (its "members"), and the data that each has on the source node. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { NetworkAttachmentSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isBindPath } from "../../../../volumes/storage.ts";
import { attachmentConfigs, hasIngressPort } from "../../allocator/plan.ts";
import { newTask } from "../../plan/tasks/task.ts";
import { byAge } from "../../../common/tasks.ts";
import { stays } from "../../records/pinned.ts";
import { allPinsInForce } from "../../records/volume.ts";
import { pinsBinding } from "../pins/pins.ts";
import { slotKey } from "../../records/move.ts";

/** A slot with the task that it would get next. */
export interface Member {
  readonly service: Service;
  readonly next: Task;
  readonly tasks: readonly Task[];
}

export const memberLabel = ({ service, next }: Member): string => `${nameOf(service)}.${next.slot}`;

export function memberOf(service: Service, slot: bigint, view: Reader): Member {
  const tasks = view.tasksOfService(service.id).filter((task) => task.slot === slot);
  const place = { service, slot, nodeId: "", desiredState: TaskState.READY };
  const fresh = newTask(place, [], { cluster: view.all("cluster")[0], wall: 0 });
  const ingress = hasIngressPort(service) ? view.all("network").filter(({ spec }) => spec?.ingress) : [];
  const own = attachmentConfigs(service).flatMap(({ target }) => view.get("network", target) ?? []);
  const networks = [...ingress, ...own].map((network) => create(NetworkAttachmentSchema, { network }));
  return { service, tasks: tasks.sort(byAge), next: { ...fresh, networks, endpoint: service.endpoint } };
}

/**
 * The slots that share data with `first` on its node, directly or through others: each needs all its data on one node.
 */
export function groupOf(first: Member, nodeId: string, view: Reader): Map<Member, string[]> {
  const pins = allPinsInForce(view);
  const sourcesOnNode = (member: Member) => {
    const bound = pinsBinding(member.next, nameOf(member.service), view);
    return bound.flatMap((found) => found.find((pin) => pin.nodeId === nodeId)?.source ?? []);
  };
  const others = new Map<string, Member>();
  for (const pin of pins) {
    const service = pin.nodeId === nodeId ? view.byName("service", pin.serviceName) : undefined;
    const key = slotKey({ serviceId: service?.id ?? "", slot: pin.slot });
    if (service && stays(service)) others.set(key, memberOf(service, pin.slot, view));
  }
  others.delete(slotKey(first.next));
  const group = new Map([[first, sourcesOnNode(first)]]);
  for (const shared of group.values()) {
    for (const other of others.values()) {
      const sources = group.has(other) ? [] : sourcesOnNode(other);
      if (sources.some((source) => !isBindPath(source) && shared.includes(source))) group.set(other, sources);
    }
  }
  return group;
}
