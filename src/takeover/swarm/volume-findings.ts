/** What a return to Docker means for the services that are pinned by default, and for the files of images' VOLUMEs. Pure. */
import { posix } from "node:path";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isWithin } from "../../kernel/mounts/mount-table.ts";
import { modelTask, staysByDefault } from "../../swarm/manager/deciding/records/pinned.ts";
import { constraintsOf, meets } from "../../swarm/manager/deciding/records/constraints.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { storageOf } from "../../swarm/volumes/storage.ts";
import { isLiveTask } from "./convert.ts";
import { confirm, nameIn, refuse } from "./findings.ts";
import { isKeptByConstraints } from "./local-data.ts";
import type { LocalData, TakeoverFinding } from "./types.ts";

const serviceNameOf = (task: Task): string => task.serviceAnnotations?.name ?? task.serviceId;

function lostPins(names: readonly string[], problem: string): TakeoverFinding[] {
  if (names.length === 0) return [];
  const remedy =
    "constrain each to its node with `docker service update --constraint-add node.hostname==NODE`, or accept this";
  return [confirm("swarm", `${problem}: ${[...new Set(names)].sort().join(", ")}`, remedy)];
}

/** One confirmation for all services that could leave their node, so none on a single host. */
export function lostDefaultPins(objects: Reader): TakeoverFinding[] {
  const movable = objects.all("service").filter((service) => {
    const constraints = constraintsOf(service.spec?.task) ?? [];
    return staysByDefault(service) && objects.all("node").filter((node) => meets(node, constraints)).length > 1;
  });
  return lostPins(
    movable.map(nameIn),
    "Docker has no pins, and may start these services on another node without their volumes",
  );
}

/** A worker knows its pinned tasks by their check before a start. */
export const lostPinsOnWorker = (tasks: readonly Task[]): TakeoverFinding[] =>
  lostPins(
    tasks.filter((task) => task.startCheck && !isKeptByConstraints(task, undefined)).map(serviceNameOf),
    "Docker does not check the files of these services before they start, and their pins end if the managers return to Docker",
  );

function hiddenVolume(task: Task, path: string): TakeoverFinding[] {
  const targets = containerOf(task.spec)?.mounts.map(({ target }) => posix.resolve("/", target)) ?? [];
  const [above] = targets.filter((target) => isWithin(path, target)).sort((a, b) => b.length - a.length);
  const holder = storageOf(task).find(({ mount }) => posix.resolve("/", mount.target) === above);
  if (!holder || above === undefined || above === path) return [];
  const subpath = posix.join(holder.mount.volumeOptions?.subpath ?? "", posix.relative(above, path));
  const mount = `type=volume,source=${holder.mount.source},target=${path},volume-subpath=${subpath}`;
  return [
    refuse(
      `service ${serviceNameOf(task)}`,
      `Docker would hide its files in ${path} behind an anonymous volume, because its image declares that path as a VOLUME`,
      `add the mount ${mount} (Docker 26 or later), or move the files into a volume that is mounted at that path`,
    ),
  ];
}

/** Docker gives each task new anonymous volumes, also on a single host. */
function lostDatabases(task: Task): TakeoverFinding[] {
  const reported = task.status?.mounts?.database?.mounts ?? [];
  const kept = [
    ...task.keptVolumes,
    ...reported.map(({ target, anonymousVolume }) => ({ target, name: anonymousVolume })),
  ];
  return kept.flatMap(({ target, name }) => {
    const problem = `its database is in the anonymous volume at ${target}, and Docker starts each task with an empty one`;
    const remedy = `add the mount type=volume,source=${name},target=${target}, or accept this`;
    return name ? confirm(`service ${serviceNameOf(task)}`, problem, remedy) : [];
  });
}

/**
 * Refuses the services whose image has a VOLUME that a named volume holds. A service's live tasks say so. Without any,
 * only the labels of this host's volumes do. `objects` is the swarm's store, which only a manager has.
 */
export function hiddenImageVolumes(
  tasks: readonly Task[],
  local: LocalData | undefined,
  objects?: Reader,
): TakeoverFinding[] {
  const held = local?.heldImageVolumes ?? new Map<string, string[]>();
  const live = tasks.filter((task) => isLiveTask(task) && task.status?.mounts);
  const liveIds = new Set(live.map(({ serviceId }) => serviceId));
  const idle = [
    ...tasks.filter((task) => isLiveTask(task) && !task.status?.mounts),
    ...(objects?.all("service") ?? []).filter(({ id }) => !liveIds.has(id)).map(modelTask),
  ];
  const mounted = new Set([...live, ...idle].flatMap(storageOf).map(({ source }) => source));
  const findings = [
    ...live.flatMap(lostDatabases),
    ...live.flatMap((task) => task.status?.mounts?.heldImageVolumes.flatMap((path) => hiddenVolume(task, path)) ?? []),
    ...idle.flatMap((task) =>
      storageOf(task).flatMap(({ source }) => held.get(source)?.flatMap((path) => hiddenVolume(task, path)) ?? []),
    ),
    ...[...held]
      .filter(([name]) => !mounted.has(name))
      .map(([name, paths]) =>
        confirm(
          `volume ${name}`,
          `it has the files of an image's VOLUME at ${paths.join(" and ")}, which Docker would hide from a task`,
          "mount their directory at exactly that path before a service uses the volume again, and accept this",
        ),
      ),
  ];
  return [...new Map(findings.map((finding) => [JSON.stringify(finding), finding])).values()];
}
