/**
 * Lists the volumes and images that a node's pinned slots need, even while they have no task, so that the node does not
 * prune them.
 */
import { isDeepStrictEqual } from "node:util";
import { create, toJsonString } from "@bufbuild/protobuf";
import { type PinnedResources, PinnedResourcesSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node, Service, Task, VolumeMove, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { type ContainerSpec, ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { memoizeLast } from "../../../../../base/collections/memo.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { deviceOf, expandedSource, isBindPath, mountsOf, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { specsInUse } from "../../jobs/record.ts";
import { isUpdatePaused, isUpdateUnderWay } from "../../records/update-status.ts";
import { isDesiredRunning, isLost } from "../../../common/tasks.ts";
import { allMoves, isUnderWay } from "../../records/move.ts";
import { keptVolumesOf, modelTask, needsSingleWriter, stays } from "../../records/pinned.ts";
import { allPins, pinsOfName, storedPinsOn } from "../../records/volume.ts";
import { pinnedDirectories } from "./start-checks.ts";
import type { StoreChange } from "../../../../store/store.ts";

const takesAlong = (move: VolumeMove, { nodeId, source }: VolumePin): boolean =>
  isUnderWay(move) && move.sourceNodeId === nodeId && move.volumes.includes(source);

/** The node's pins, and those that may soon be its own: through a volume move, or because it has rejoined under a new ID. */
function pinsFor({ id, description }: Node, pins: readonly VolumePin[], view: Reader): VolumePin[] {
  const incoming = allMoves(view).filter(({ targetNodeId }) => targetNodeId === id);
  return pins.filter(
    (pin) =>
      (pin.nodeId || pin.releasedFrom) === id ||
      (pin.hostname === (description?.hostname ?? "") && isLost(view.get("node", pin.nodeId))) ||
      incoming.some((move) => takesAlong(move, pin)),
  );
}

/** The names of a pin's volume on the task's node. The pin's own name lacks the template values that come from the node. */
function namesOn(node: Node, { source }: VolumePin, task: Task): string[] {
  if (isBindPath(source)) return [];
  const mounted = pinnableStorageOf(task).filter((storage) => storage.source === source);
  return mounted.length > 0
    ? mounted.map(({ mount }) => expandedSource(task, mount.source, node.description))
    : [source];
}

/**
 * The images that a slot may start with. They can be cached per service object, which also changes when an update ends.
 */
const imagesOf = memoizeLast((service: Service, view: Reader): ContainerSpec[] => {
  const tasks = view.tasksOfService(service.id).filter(isDesiredRunning);
  const byVersion = new Map(tasks.map(({ specVersion, spec }) => [specVersion?.index, spec]));
  const specs = new Set([...specsInUse(service).map(({ task }) => task), ...byVersion.values()]);
  if (isUpdateUnderWay(service) || isUpdatePaused(service)) specs.add(service.previousSpec?.task);
  return [...specs]
    .flatMap((spec) => containerOf(spec) ?? [])
    .map(({ image, imagePin, registryImage }) => create(ContainerSpecSchema, { image, imagePin, registryImage }));
});

function resourcesOf(name: string, node: Node, view: Reader): PinnedResources | undefined {
  const service = view.byName("service", name);
  if (!service || !stays(service)) return undefined;
  const pins = pinsFor(node, pinsOfName(name, view), view);
  if (pins.length === 0) return undefined;
  const shared = Map.groupBy(
    storedPinsOn(pins, view).filter(({ nodeId }) => nodeId === node.id),
    ({ source }) => source,
  );
  const resources = create(PinnedResourcesSchema, {
    images: imagesOf(service, view),
    services: [{ id: service.id, needsSingleWriter: needsSingleWriter(service) }],
  });
  for (const [slot, own] of Map.groupBy(pins, (pin) => pin.slot)) {
    const task = { ...modelTask(service), nodeId: node.id, slot };
    resources.volumes.push(...own.flatMap((pin) => namesOn(node, pin, task)));
    resources.directories.push(
      ...pinnedDirectories(
        task,
        node,
        own.flatMap(({ source }) => shared.get(source)?.[0] ?? []),
      ),
    );
  }
  return resources;
}

/** All that `resourcesOf` needs of a service. */
function resourceFacts(service: Service, view: Reader) {
  const mounts = mountsOf(modelTask(service));
  const hasTemplate = mounts.some((mount) => (mount.source + deviceOf(mount)).includes("{{"));
  const names = hasTemplate ? service.spec?.annotations : nameOf(service);
  const images = new Set(imagesOf(service, view).map((image) => toJsonString(ContainerSpecSchema, image)));
  return [names, mounts, keptVolumesOf(service), stays(service), needsSingleWriter(service), images];
}

/** The pins whose resources may differ after the change. */
function pinsChangedBy({ kind, action, object, old }: StoreChange, view: Reader): readonly VolumePin[] {
  if (kind === "pin") return [...object.pins, ...(old?.pins ?? [])];
  if (kind !== "service") return [];
  const pins = [...new Set([object, old ?? object].map(nameOf))].flatMap((name) => pinsOfName(name, view));
  const mayBeSame = pins.length > 0 && action === "update" && old;
  return mayBeSame && isDeepStrictEqual(resourceFacts(old, view), resourceFacts(object, view)) ? [] : pins;
}

/** Whether the change may alter which pins are for a node, or how the node names their volumes. */
const changesAllLists = ({ kind, action, object, old }: StoreChange): boolean =>
  kind === "cluster" ||
  (kind === "node" &&
    (action !== "update" || isLost(old) !== isLost(object) || old?.description !== object.description));

/** Keeps each service's part of each node's list, so that a change reads only the pins of the services that it concerns. */
export class PinnedResourceLists {
  /** By node ID and service name. A part is undefined while it is out of date. */
  readonly #parts = new Map<string, Map<string, PinnedResources | undefined>>();

  /** Call this for every change. Returns the nodes whose list a change of a pin or a service may have altered. */
  follow(change: StoreChange, view: Reader): string[] {
    if (changesAllLists(change)) this.#parts.clear();
    const pins = pinsChangedBy(change, view);
    if (pins.length === 0) return [];
    const targets = allMoves(view).flatMap((move) =>
      pins.some((pin) => takesAlong(move, pin)) ? move.targetNodeId : [],
    );
    const homes = pins.flatMap(({ nodeId, releasedFrom, hostname }) => [nodeId || releasedFrom, hostname]);
    const references = new Set([...homes, ...targets]);
    const nodes = view
      .all("node")
      .filter(({ id, description }) => references.has(id) || references.has(description?.hostname ?? id));
    const names = new Set(pins.map(({ serviceName }) => serviceName));
    for (const { id } of nodes) for (const name of names) this.#parts.get(id)?.set(name, undefined);
    return nodes.map(({ id }) => id);
  }

  listFor(node: Node, view: Reader): PinnedResources {
    const parts = this.#parts.getOrInsertComputed(node.id, () => {
      const pins = pinsFor(node, allPins(view), view);
      return new Map(pins.map(({ serviceName }) => [serviceName, undefined]));
    });
    const all = [...parts].flatMap(([name, known]) => {
      const part = known ?? resourcesOf(name, node, view);
      if (part) parts.set(name, part);
      else parts.delete(name);
      return part ?? [];
    });
    return create(PinnedResourcesSchema, {
      volumes: [...new Set(all.flatMap(({ volumes }) => volumes))],
      images: all.flatMap(({ images }) => images),
      directories: [...new Map(all.flatMap(({ directories }) => directories).map((it) => [it.source, it])).values()],
      services: all.flatMap(({ services }) => services),
    });
  }
}
