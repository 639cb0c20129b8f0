/**
 * Redirects bind mounts of Docker's data directory to this engine's directories, which have the same layout. The
 * published stacks of Portainer's agent, log collectors and backup jobs mount `/var/lib/docker/volumes` or
 * `/var/lib/docker/containers`. A mount is redirected if Docker keeps no data at that path. After a takeover from
 * Docker it is always redirected.
 */
import { existsSync, readdirSync } from "node:fs";
import { posix } from "node:path";
import { errnoOf } from "../../../base/errors.ts";
import { isEmptyDirectory, realPath } from "../../../base/storage/file.ts";
import { isWithin } from "../../../kernel/mounts/mount-table.ts";
import type { EnginePaths } from "../../context.ts";
import { sharedDirectories as shared } from "../../former-docker-root.ts";
import { canReceiveMounts } from "./propagation.ts";
import type { MountPoint } from "../../store/container-record.ts";

export const DOCKER_ROOT = "/var/lib/docker";
/** Every Docker Engine creates one of these at its first start. */
const dockerMarkers = ["engine-id", "image"];

type Paths = Pick<EnginePaths, "dockerRoot" | "formerRoot" | "volumes" | "containers">;

const clean = (path: string): string => posix.normalize(path).replace(/(.)\/$/, "$1");

/** Whether the path is missing, or an empty directory such as `-v` leaves behind. */
function holdsNothing(path: string): boolean {
  try {
    return isEmptyDirectory(path);
  } catch (error) {
    return errnoOf(error) === "ENOENT";
  }
}

/** Whether `source` is Docker's whole data directory, and that directory has no data. */
export function isUnusedDockerRoot({ dockerRoot }: Paths, source: string): boolean {
  if (clean(source) !== dockerRoot) return false;
  try {
    return readdirSync(dockerRoot).every((name) => holdsNothing(`${dockerRoot}/${name}`));
  } catch (error) {
    return errnoOf(error) === "ENOENT";
  }
}

/**
 * Returns the path to which a takeover moved the files of `source`, or undefined. Symlinks in `source` are resolved
 * too, because they may lead to Docker's directories.
 */
export function movedSource(paths: Omit<Paths, "dockerRoot">, source: string): string | undefined {
  if (paths.formerRoot === undefined) return undefined;
  for (const path of [clean(source), realPath(source)]) {
    for (const kind of shared) {
      const theirs = `${paths.formerRoot}/${kind}`;
      if (isWithin(path, theirs)) return paths[kind] + path.slice(theirs.length);
    }
  }
  return undefined;
}

/** Returns the host path to mount for `source`. Without a takeover, data at `source` itself takes precedence. */
export function bindSource(paths: Paths, source: string): string {
  const moved = movedSource(paths, source);
  if (moved !== undefined) return moved;
  const path = clean(source);
  const kind = shared.find((name) => isWithin(path, `${paths.dockerRoot}/${name}`));
  if (!kind) return source;
  const theirs = `${paths.dockerRoot}/${kind}`;
  const rest = path.slice(theirs.length);
  const hasDocker = dockerMarkers.some((name) => existsSync(`${paths.dockerRoot}/${name}`));
  if (!hasDocker && holdsNothing(theirs)) return paths[kind] + rest;
  // If Docker is installed too, a path into one volume or container belongs to the engine that has that object.
  const [, name] = rest.split("/");
  const isOurs = name !== undefined && !existsSync(`${theirs}/${name}`) && existsSync(`${paths[kind]}/${name}`);
  return isOurs ? paths[kind] + rest : source;
}

/** Returns the container's mounts with binds of Docker's data directory redirected to this engine's directories. */
export function redirectDockerBinds(paths: Paths, mounts: readonly MountPoint[]): MountPoint[] {
  const isFree = (target: string) => !mounts.some((other) => other.target === target);
  return mounts.flatMap((mount): MountPoint[] => {
    if (mount.type !== "bind") return [mount];
    if (isUnusedDockerRoot(paths, mount.source)) {
      // Read-only whatever was requested: a Docker daemon in the container would take our data for its own.
      const readOnly = { ...mount, rw: false };
      const parts = shared
        .map((name) => ({ ...readOnly, source: `${paths.dockerRoot}/${name}`, target: `${mount.target}/${name}` }))
        .filter(({ target }) => isFree(target));
      const root: MountPoint = { ...readOnly, type: "tmpfs", source: "", propagation: "", options: ["mode=755"] };
      return [root, ...parts.flatMap((part) => redirect(paths, part, mounts))];
    }
    return redirect(paths, mount, mounts);
  });
}

function redirect(paths: Paths, mount: MountPoint, all: readonly MountPoint[]): MountPoint[] {
  const source = bindSource(paths, mount.source);
  if (source === mount.source) return [mount];
  // Use slave propagation, as Docker does, so that a backup job sees an NFS volume that is mounted later instead of its
  // empty mount point. That is possible only if our directory is on a shared or slave mount.
  const receives = ["rprivate", "slave", "rslave"].includes(mount.propagation);
  const wanted = mount.propagation === "slave" ? "slave" : "rslave";
  const propagation = !receives ? mount.propagation : canReceiveMounts(paths.volumes) ? wanted : "rprivate";
  const redirected = { ...mount, source, propagation };
  // A program that mounts the directory at its host path probably opens the paths that the API reports (`Mountpoint`,
  // `LogPath`). Those are in our data root, so mount the directory at that path too.
  const followsApi = mount.target === clean(mount.source);
  const collides = all.some(({ target }) => isWithin(source, target) || isWithin(target, source));
  return followsApi && !collides ? [redirected, { ...redirected, target: source }] : [redirected];
}
