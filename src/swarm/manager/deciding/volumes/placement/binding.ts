/** Says where a pinned slot's data is, or where it must go because of its group. This module is pure. */
import { create } from "@bufbuild/protobuf";
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { AnnotationsSchema, type Mount } from "#proto/docker/swarmkit/types_pb.js";
import { shown } from "../../../../../base/text.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isBindPath, writtenStorage } from "../../../../volumes/storage.ts";
import { isJob } from "../../../common/tasks.ts";
import { pinsOn } from "../../records/volume.ts";
import { hostPorts } from "../../scheduler/nodes.ts";
import { withoutOldCopies } from "../pins/copies-in-use.ts";
import { databasePins } from "../pins/directories.ts";
import { groupMembers, groupVolumes } from "../pins/groups.ts";
import {
  allowsMultipleWriters,
  coveredStorage,
  looseDirectories,
  modelTask,
  pinnedModel,
} from "../../records/pinned.ts";
import { boundBy, excludesNode, sharesVolumesWithReplicas } from "../pins/pins.ts";
import { databaseMounts, separatesReplicas } from "../writers/replicas.ts";

export interface Binding {
  /** The task with only the mounts that decide its node. Before its first pin, those may include its group's volumes. */
  readonly model: Task;
  /** One list of pins for each source that has any. The task needs a node that is on all of them. */
  readonly bound: VolumePin[][];
  /** The pins of the directories that the slot would leave for its volumes. */
  readonly yielded?: VolumePin[][];
  /** The services that will follow the task, if no pin decides yet. */
  readonly followers: readonly Service[];
  /** The nodes that have the volumes of the service's other replicas, if the user keeps those separate. */
  readonly taken: ReadonlySet<string>;
  /** Names the volumes that the task's constraints keep it from sharing. */
  readonly warning: string;
}

function withMounts(task: Task, mounts: Mount[], sharing: "shared" | "separate"): Task {
  const { spec, serviceAnnotations = create(AnnotationsSchema) } = task;
  if (spec?.runtime.case !== "container") return task;
  return {
    ...task,
    keptVolumes: [],
    spec: { ...spec, runtime: { case: "container", value: { ...spec.runtime.value, mounts } } },
    serviceAnnotations: {
      ...serviceAnnotations,
      labels: { ...serviceAnnotations.labels, "skein.replica.volumes": sharing },
    },
  };
}

const isSingle = (own: readonly VolumePin[]): boolean =>
  own.length > 0 && own.every(({ spreads, nodeId }) => !spreads && nodeId === own[0]?.nodeId);

function replicasShareNode(
  task: Task,
  service: Service,
  members: readonly Service[],
  own: readonly VolumePin[],
  view: Reader,
): boolean {
  if (separatesReplicas(service, task)) return false;
  if (allowsMultipleWriters(service) || sharesVolumesWithReplicas(modelTask(service))) return true;
  if (hostPorts(task).length > 0) return false;
  // Replicas that are spread already may be a cluster, which a reader must not turn into writers of one volume.
  if (new Set(own.map(({ nodeId }) => nodeId)).size > 1) return false;
  if (databaseMounts(task, service, view).some(({ isLikely }) => isLikely)) return false;
  return members.length > 0 || (isSingle(own) && !isJob(service));
}

/** Unrelated services mount the same paths, so a new slot follows only a database in one, or its own single replica. */
function followedDirectory(task: Task, service: Service, own: readonly VolumePin[], view: Reader): VolumePin[][] {
  for (const storage of separatesReplicas(service, task) ? [] : coveredStorage(task, service)) {
    if (!isBindPath(storage.source)) continue;
    const replicas = own.filter(({ source }) => source === storage.source);
    if (isSingle(replicas) && !isJob(service) && !allowsMultipleWriters(service)) return [replicas];
    const pins = withoutOldCopies(databasePins({ task, service, storage }, view), nameOf(service), view);
    const sameSlot = pins.filter(({ slot }) => slot === task.slot);
    if (sameSlot.length > 0) return [sameSlot];
    if (pins.length > 0 && replicas.length === 0) return [pins];
  }
  return [];
}

/** A directory without a database does not keep a slot from its volumes. */
function withoutYielding(bound: VolumePin[][], loose: readonly string[]): VolumePin[][] {
  const firm = bound.filter(([pin]) => !loose.includes(pin?.source ?? ""));
  const fits = ({ nodeId }: VolumePin) => firm.every((pins) => pins.some((pin) => pin.nodeId === nodeId));
  return bound.filter((pins) => firm.includes(pins) || pins.some(fits));
}

function exclusionWarning(excluded: readonly VolumePin[]): string {
  const volumes = excluded.filter(({ source }) => !isBindPath(source));
  const places = new Set(volumes.map((pin) => `volume ${pin.source} of ${pin.serviceName} on ${pin.hostname}`));
  return places.size > 0 ? `its constraints exclude ${shown([...places])}` : "";
}

export function bindingOf(task: Task, service: Service, view: Reader): Binding {
  const name = nameOf(service);
  const storage = coveredStorage(task, service);
  const mounts = storage.map(({ mount }) => mount);
  const direct = pinsOn(storage, view);
  const own = direct.filter(({ serviceName }) => serviceName === name);
  const isExcluded = (pin: VolumePin) => pin.serviceName !== name && excludesNode(task, pin, view);
  const ofSlot = own.filter(({ slot }) => slot === task.slot);
  if (ofSlot.length > 0) {
    const model = withMounts(task, mounts, "separate");
    const isApart = (pin: VolumePin) =>
      pin.serviceName !== name && (separatesReplicas(service, task) || isExcluded(pin));
    const bound = boundBy(
      direct.filter((pin) => !isApart(pin)),
      name,
      model,
    );
    const isNew = ({ source }: VolumePin) => !bound.flat().some((pin) => pin.source === source);
    const warning = exclusionWarning(direct.filter((pin) => isExcluded(pin) && isNew(pin)));
    const kept = withoutYielding(bound, looseDirectories(task, service));
    return {
      model,
      bound: kept,
      yielded: bound.filter((list) => !kept.includes(list)),
      followers: [],
      taken: new Set(),
      warning,
    };
  }

  // A task of an earlier version may mount nothing that ties it to its service's present group.
  const members = storage.length > 0 ? groupMembers(pinnedModel(task, service), service, view) : [];
  const sharing = replicasShareNode(task, service, members, own, view) ? "shared" : "separate";
  const spreads = sharing === "separate" && own.length > 0;
  const model = withMounts(task, mounts, sharing);
  const written = new Set(writtenStorage(model).flatMap(({ source, isLocalVolume }) => (isLocalVolume ? source : [])));
  const others = separatesReplicas(service, task) ? own.filter(({ source }) => written.has(source)) : [];
  const taken = new Set(others.map(({ nodeId }) => nodeId));
  const occupied = hostPorts(task).length > 0 ? new Set(own.map(({ nodeId }) => nodeId)) : taken;
  const isOfOtherReplica = (pin: VolumePin) => pin.slot !== task.slot || occupied.has(pin.nodeId);
  const isFollowed = (pin: VolumePin) =>
    !isExcluded(pin) && !(spreads && pin.serviceName !== name && isOfOtherReplica(pin));
  const followed = withoutOldCopies(direct.filter(isFollowed), name, view);
  // A further replica that spreads follows nothing but a pin of its own slot number.
  const byVolumes = boundBy(followed, name, model).filter(([pin]) => !spreads || pin?.slot === task.slot);
  const bound = byVolumes.length > 0 ? byVolumes : followedDirectory(task, service, own, view);
  const warning = own.length + bound.length > 0 ? "" : exclusionWarning(direct.filter(isExcluded));
  if (bound.length > 0 || spreads || members.length === 0) return { model, bound, followers: [], taken, warning };

  const shared = members.flatMap((member) => groupVolumes({ ...modelTask(member), slot: task.slot }, member));
  const indirect = shared.filter(({ source }) => !storage.some((mine) => mine.source === source));
  // Another service's template would expand differently for this task.
  const more = new Map(indirect.map(({ source, mount }) => [source, { ...mount, source }]));
  const group = withMounts(task, [...mounts, ...more.values()], sharing);
  const joined = withoutOldCopies(pinsOn(indirect, view).filter(isFollowed), name, view);
  return {
    model: group,
    bound: joined.length > 0 ? [joined] : [],
    followers: joined.length > 0 ? [] : members,
    taken,
    warning,
  };
}
