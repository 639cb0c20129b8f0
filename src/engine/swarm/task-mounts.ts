/**
 * Compares a task's mounts with what this host has. `spec` is the task's container spec with its templates expanded.
 */
import { posix } from "node:path";
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, MountSchema, type MountStatus, MountStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { SkeinError } from "../../base/errors.ts";
import { TaskRejected, TaskRetry } from "../../swarm/types.ts";
import { accessedVolumes, accessOf, isAccessTask } from "../../swarm/volumes/access.ts";
import type { NodeTransfers } from "../../swarm/volumes/transfers.ts";
import type { ContainerMount, Volumes } from "../types.ts";

/** A mount's source before template expansion, which is how the managers identify the mount. */
const declaredSource = ({ spec }: Task, index: number): string =>
  (spec?.runtime.case === "container" && spec.runtime.value.mounts[index]?.source) || "";

export function mountStatus(task: Task, spec: ContainerSpec, mounts: readonly ContainerMount[]): MountStatus {
  const status = create(MountStatusSchema);
  for (const { kind, target, hasOptions, isLocal } of mounts) {
    const index = spec.mounts.findIndex((mount) => posix.resolve("/", mount.target) === target);
    if (kind === "volume" && index < 0) status.imageVolumes.push(target);
    if (kind === "held") status.heldImageVolumes.push(target);
    if (kind === "special" && index >= 0) status.specialFiles.push(declaredSource(task, index));
    if (isLocal && index >= 0) status.localDirectories.push(declaredSource(task, index));
    if (hasOptions && declaredSource(task, index) !== "") status.volumesWithOptions.push(declaredSource(task, index));
  }
  return status;
}

export const pinnedTargets = (task: Task, spec: ContainerSpec): string[] =>
  spec.mounts.flatMap(({ target }, index) =>
    task.pinnedVolumes.includes(declaredSource(task, index)) ? posix.resolve("/", target) : [],
  );

/** Returns the task's pinned or accessed volumes that are gone. Creating its container would create empty ones. */
export async function missingVolumes(
  volumes: Pick<Volumes, "inspect">,
  task: Task,
  spec: ContainerSpec,
): Promise<string[]> {
  const required = isAccessTask(task) ? accessedVolumes(task).map(({ mount }) => mount.source) : task.requiredVolumes;
  const missing: string[] = [];
  for (const [index, { source }] of spec.mounts.entries()) {
    if (!required.includes(declaredSource(task, index)) || task.stagedVolumes.includes(source)) continue;
    try {
      await volumes.inspect(source);
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === "notFound")) throw error;
      missing.push(source);
    }
  }
  return missing;
}

/** Rejects a task with a missing volume. One whose managers ask for the check before a start waits instead. */
export async function requireVolumes(
  volumes: Pick<Volumes, "inspect">,
  task: Task,
  spec: ContainerSpec,
): Promise<void> {
  const [source] = await missingVolumes(volumes, task, spec);
  if (source === undefined) return;
  if (isAccessTask(task)) {
    throw new TaskRejected(`volume ${source} is missing on this node, and a job with skein.volume.access creates none`);
  }
  const missing = `pinned volume ${source} is missing on this node`;
  if (task.startCheck) throw new TaskRetry(missing);
  const release = `skein service release ${task.serviceAnnotations?.name ?? ""}.${task.slot}`;
  throw new TaskRejected(`${missing}: restore it, or run '${release}' to start with an empty one`);
}

/**
 * Rejects a task whose volume predates its last move or restore. This happens if the node's disk was rolled back to a
 * snapshot, which the managers may not know yet.
 */
export function refuseSuperseded(transfers: Pick<NodeTransfers, "isSuperseded">, task: Task): void {
  const stale = task.requiredData.find((current) => transfers.isSuperseded(current));
  if (stale) throw new TaskRejected(`volume ${stale.name} on this node predates its last move or restore`);
}

/**
 * Returns the spec with staging directories in place of the volumes that a job restores. Rejects the task if the leader
 * does not support `skein.volume.access`, because that leader has neither stopped the volumes' users nor staged
 * anything.
 */
export function withStaging(
  transfers: Pick<NodeTransfers, "stagingPath">,
  task: Task,
  spec: ContainerSpec,
): ContainerSpec {
  const access = accessOf(task.serviceAnnotations);
  if (access !== "stopped" && access !== "replace") return spec;
  if (task.volumeMoveId === "")
    throw new TaskRejected(`the swarm's leader does not support skein.volume.access=${access}`);
  const mounts = spec.mounts.map((mount) => {
    if (mount.type !== Mount_Type.VOLUME || !task.stagedVolumes.includes(mount.source)) return mount;
    const source = transfers.stagingPath(task.volumeMoveId, mount.source);
    return create(MountSchema, { type: Mount_Type.BIND, source, target: mount.target, readonly: mount.readonly });
  });
  return { ...spec, mounts };
}
