/**
 * Lists the volumes and images that a node's pinned slots need, even while they have no task, so that the node does not
 * prune them.
 */
import { isDeepStrictEqual } from "node:util";
import { create, toJsonString } from "@bufbuild/protobuf";
import { type PinnedResources, PinnedResourcesSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node, PinnedDirectory, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { type ContainerSpec, ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { memoize, memoizeLast } from "../../../../../base/collections/memo.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { deviceOf, expandedSource, isBindPath, mountsOf, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { specsInUse } from "../../jobs/record.ts";
import { isUpdatePaused, isUpdateUnderWay } from "../../records/update-status.ts";
import { isDesiredRunning, isLost } from "../../../common/tasks.ts";
import { allMoves, isUnderWay } from "../../records/move.ts";
import { keptVolumesOf, modelTask, needsSingleWriter, stays } from "../../records/pinned.ts";
import { allPins, pinsOfName } from "../../records/volume.ts";
import { pinnedDirectories } from "./start-checks.ts";

const indexOf = memoize((pins: readonly VolumePin[]) => ({
  byNode: Map.groupBy(pins, ({ nodeId, releasedFrom }) => nodeId || releasedFrom),
  byHostname: Map.groupBy(pins, ({ hostname }) => hostname),
}));

/**
 * The node's pins, plus those that may soon be its own: through a volume move, or because it has rejoined under a new
 * ID.
 */
function pinsFor(node: Node, view: Reader): VolumePin[] {
  const { byNode, byHostname } = indexOf(allPins(view));
  const incoming = allMoves(view)
    .filter((move) => isUnderWay(move) && move.targetNodeId === node.id)
    .flatMap((move) => (byNode.get(move.sourceNodeId) ?? []).filter(({ source }) => move.volumes.includes(source)));
  const namesakes = byHostname.get(node.description?.hostname ?? "") ?? [];
  const former = namesakes.filter(({ nodeId }) => isLost(view.get("node", nodeId)));
  return [...(byNode.get(node.id) ?? []), ...incoming, ...former];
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

export function pinnedResources(node: Node, view: Reader): PinnedResources {
  const volumes = new Set<string>();
  const services = new Set<Service>();
  const directories = new Map<string, PinnedDirectory>();
  const pins = pinsFor(node, view);
  const bySource = Map.groupBy(pins, ({ source }) => source);
  for (const own of Map.groupBy(pins, ({ serviceName, slot }) => `${serviceName}.${slot}`).values()) {
    const service = view.byName("service", own[0]?.serviceName ?? "");
    if (!service || !stays(service)) continue;
    services.add(service);
    const task = { ...modelTask(service), nodeId: node.id, slot: own[0]?.slot ?? 0n };
    for (const name of own.flatMap((pin) => namesOn(node, pin, task))) volumes.add(name);
    const shared = own.flatMap(({ source }) => bySource.get(source) ?? []);
    for (const directory of pinnedDirectories(task, node, shared)) directories.set(directory.source, directory);
  }
  const images = [...services].flatMap((service) => imagesOf(service, view));
  return create(PinnedResourcesSchema, {
    volumes: [...volumes],
    images,
    directories: [...directories.values()],
    services: [...services].map((service) => ({ id: service.id, needsSingleWriter: needsSingleWriter(service) })),
  });
}

/** The nodes whose resources may differ after a change of these pins. */
export function nodesWithPins(pins: readonly VolumePin[], view: Reader): string[] {
  const names = new Set(pins.flatMap(({ nodeId, releasedFrom, hostname }) => [nodeId || releasedFrom, hostname]));
  return view
    .all("node")
    .flatMap(({ id, description }) => (names.has(id) || names.has(description?.hostname ?? id) ? id : []));
}

/** All that `pinnedResources` needs of a service. */
function resourceFacts(service: Service, view: Reader) {
  const mounts = mountsOf(modelTask(service));
  const hasTemplate = mounts.some((mount) => (mount.source + deviceOf(mount)).includes("{{"));
  const names = hasTemplate ? service.spec?.annotations : nameOf(service);
  const images = new Set(imagesOf(service, view).map((image) => toJsonString(ContainerSpecSchema, image)));
  return [names, mounts, keptVolumesOf(service), stays(service), needsSingleWriter(service), images];
}

/** The nodes whose resources may differ after a service was created, changed from `old`, or removed. */
export function nodesWithPinsOf(service: Service, old: Service | undefined, view: Reader): string[] {
  const pins = pinsOfName(nameOf(service), view);
  if (pins.length === 0 || (old && isDeepStrictEqual(resourceFacts(old, view), resourceFacts(service, view))))
    return [];
  return nodesWithPins(pins, view);
}
