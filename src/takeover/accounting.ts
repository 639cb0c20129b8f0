/** Reports what a conversion would leave behind, and the paths that lead into the directories that it moves. */
import { readlinkSync } from "node:fs";
import { isAbsolute, join, resolve } from "node:path";
import { namesIn, readFileIfAny, realPath } from "../base/storage/file.ts";
import { hostPaths } from "../engine/containers/files/mounts.ts";
import { isInSharedDirectory } from "../engine/former-docker-root.ts";
import { mountPointsIn } from "../kernel/mounts/mount.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import { unknownEntries } from "./host/docker-root.ts";
import { isEmpty, isLink, isThere } from "./host/files.ts";
import { moveFindings } from "./host/moved-volumes.ts";
import { type EngineRoot, extrasIn, volumeHasFiles, isVolume, straysOf, volumesOf } from "./host/volumes.ts";
import {
  type InspectedContainer,
  type InspectedVolume,
  type Inventory,
  isGenerated,
  workloadLabel,
} from "./inventory.ts";
import { confirm, refuse, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** A host path that a container or a service mounts. */
export interface HostMount {
  readonly object: string;
  readonly source: string;
  readonly isWritable: boolean;
}

/** Lists a container's bind mounts, with their source paths as the user wrote them. */
export const bindsOf = (container: InspectedContainer): HostMount[] =>
  hostPaths(container.HostConfig).map((source) => ({
    object: workloadLabel(container),
    source,
    isWritable: container.Mounts.some((mount) => mount.RW && resolve(mount.Source) === resolve(source)),
  }));

const isMoved = (root: string, path: string): boolean =>
  [path, realPath(path)].some((form) => isInSharedDirectory(form, root));

function containersLeft(source: EngineRoot, { containers, others }: Inventory): TakeoverFinding[] {
  const dir = join(source.root, "containers");
  const listed = new Set([...containers.map(({ Id }) => Id), ...others.map(({ id }) => id)]);
  return [
    ...others
      .filter(({ isTask }) => !isTask)
      .map(({ name }) => warn(`container ${name}`, "its removal has not finished, so it stays behind", "remove it")),
    ...namesIn(dir)
      .filter((id) => !listed.has(id) && !isEmpty(join(dir, id)))
      .map((id) =>
        warn(join(dir, id), `${source.name} does not list this container, so it stays behind`, "none is needed"),
      ),
  ];
}

/** Refuses a symbolic link that would not lead to the same files once it has moved to the other engine's directory. */
function brokenLink(path: string, { root }: EngineRoot): TakeoverFinding[] {
  if (!isLink(path)) return [];
  if (!isAbsolute(readlinkSync(path)))
    return [refuse(path, "it is a relative symbolic link, and would break", "make it absolute")];
  if (!isMoved(root, realPath(path))) return [];
  return [refuse(path, `it is a symbolic link to ${realPath(path)}, which moves`, "mount that path instead")];
}

function volumeFindings({ Name, Options, Status }: InspectedVolume, source: EngineRoot): TakeoverFinding[] {
  const object = `volume ${Name}`;
  const all = volumesOf(source);
  const dir = join(volumesOf(source), Name);
  if (Status.error) return [refuse(object, String(Status.error), "repair the file")];
  if (isLink(dir)) return [refuse(object, `${dir} is a symbolic link`, "make it a directory whose _data is the link")];
  if (source.name === "Docker" && isThere(join(dir, "volume.json")))
    return [refuse(object, "Skein needs the name volume.json beside its _data", "rename that file")];
  if (Options.o?.includes(`${all}/`))
    return [
      refuse(object, `its mount options name a path in ${all}, which moves`, "create it again with paths outside it"),
    ];
  return ["_data", ...extrasIn(dir)].flatMap((entry) => brokenLink(join(dir, entry), source));
}

/**
 * Reports file systems that the administrator has mounted in the volumes directory. They would stay behind when the
 * volumes move, and /etc/fstab would mount them at the old path again at the next boot.
 */
function mountFindings(source: EngineRoot, target: EngineRoot, volumes: readonly InspectedVolume[]): TakeoverFinding[] {
  const dir = volumesOf(source);
  const own = volumes.filter((volume) => !volumeHasFiles(volume)).map(({ Name }) => join(dir, Name, "_data"));
  return [
    ...mountPointsIn(dir)
      .filter((path) => path !== dir && !own.some((volumeDir) => isWithin(path, volumeDir)))
      .map((path) =>
        refuse(
          `volume ${path.slice(dir.length + 1).split("/")[0]}`,
          `a file system is mounted at ${path}`,
          "unmount it, or use a volume with type and device",
        ),
      ),
    ...(readFileIfAny("/etc/fstab") ?? "")
      .split("\n")
      .filter((line) => !/^\s*#/.test(line) && line.includes(`${dir}/`))
      .map((line) =>
        confirm("/etc/fstab", `"${line.trim()}" names a path that moves`, `use the same path in ${volumesOf(target)}`),
      ),
  ];
}

const anonymousData = (task: InspectedContainer, source: EngineRoot): TakeoverFinding[] =>
  task.Mounts.filter(({ Type, Name }) => Type === "volume" && isGenerated(Name))
    .filter(({ Name }) => !task.HostConfig.Mounts.some(({ Source }) => Source === Name))
    .filter(({ Name }) => namesIn(join(volumesOf(source), Name, "_data")).length > 0)
    .map(({ Destination }) =>
      confirm(
        workloadLabel(task),
        `its task keeps files in an anonymous volume at ${Destination}, which its replacement does not get`,
        "give the service a named volume with those files, or accept this if they are disposable",
      ),
    );

/** Reports the containers, volumes and files that would stay behind or break, in either direction of a conversion. */
export function accountForObjects(source: EngineRoot, target: EngineRoot, inventory: Inventory): TakeoverFinding[] {
  const volumes = inventory.volumes.filter(({ Driver, Name }) => Driver === "local" && isVolume(source, Name));
  return [
    ...containersLeft(source, inventory),
    ...straysOf(source).flatMap((name) => {
      const path = join(volumesOf(source), name);
      if (target.name === "Skein" && isThere(join(volumesOf(target), name)))
        return refuse(path, `${volumesOf(target)} has an entry of this name`, "remove one");
      const moved = warn(path, `it is not a volume, and moves to ${volumesOf(target)} as it is`, "none is needed");
      return [moved, ...brokenLink(path, source)];
    }),
    ...volumes.flatMap((volume) => volumeFindings(volume, source)),
    ...mountFindings(source, target, volumes),
    ...inventory.tasks.flatMap((task) => anonymousData(task, source)),
  ];
}

/**
 * Reports unknown entries of Docker's data root, and workloads that mount a part of it that goes stale after the
 * takeover. Bind mounts of `volumes` and `containers` need no finding, because Skein redirects them.
 */
export function accountForDocker(
  root: string,
  dataRoot: string,
  { info }: Inventory,
  mounts: readonly HostMount[],
): TakeoverFinding[] {
  const unknown = unknownEntries(root, info)
    .map((name) => join(root, name))
    .filter((path) => path !== dataRoot);
  return [
    ...unknown.map((path) =>
      warn(path, "it is not converted, and stays where it is", `move it before you delete ${root}`),
    ),
    ...mounts.flatMap(({ object, source, isWritable }) => {
      const path = realPath(source);
      if (!isWithin(path, root) || isMoved(root, source) || unknown.some((unknownPath) => isWithin(path, unknownPath)))
        return [];
      const problem =
        path === root
          ? `it mounts ${source}, where only volumes and containers stay current, read-only`
          : `it mounts ${source}, which is Docker's, and will not change again`;
      return (isWritable ? confirm : warn)(object, problem, `mount ${root}/volumes or ${root}/containers instead`);
    }),
  ];
}

/**
 * Reports what a return to Docker would break. Docker does not redirect bind mounts of Skein's directories. It also
 * does not get Skein's stopped tasks, so the volumes that only they use could be pruned.
 */
export function accountForSkein(
  skein: EngineRoot,
  dockerRoot: string,
  inventory: Inventory,
  mounts: readonly HostMount[],
): TakeoverFinding[] {
  const { containers, others, tasks, volumes } = inventory;
  const devices = volumes.map(({ Name, Options }) => ({ object: `volume ${Name}`, source: Options.device ?? "" }));
  const used = new Set([...containers, ...tasks].flatMap(({ Mounts }) => Mounts.map(({ Name }) => Name)));
  const held = new Set(
    others.flatMap((container) => container.volumes).filter((name) => !used.has(name) && !isGenerated(name)),
  );
  return [
    ...moveFindings(skein),
    ...[...mounts, ...devices]
      .filter(({ source }) => isAbsolute(source) && isMoved(skein.root, source))
      .map(({ object, source }) =>
        confirm(object, `it mounts ${source}, whose files move to Docker`, `mount the same path in ${dockerRoot}`),
      ),
    ...volumes
      .filter((volume) => held.has(volume.Name) && volumeHasFiles(volume))
      .map(({ Name }) =>
        warn(
          `volume ${Name}`,
          "only stopped tasks use it, and they stay behind",
          "do not prune volumes until a task uses it again",
        ),
      ),
  ];
}
