/**
 * An image's `VOLUME` below a pinned volume gets none of its own, because the named volume holds those files. A project
 * must never change between the two layouts: either would hide the files of the other.
 */
import { posix } from "node:path";
import { networkFileSystems } from "../../../base/storage/network-file-systems.ts";
import { isPathWithin } from "./contents.ts";
import { type DraftMount, isBackupJob, type ServiceDraft, type StackDraft, staysWithData } from "./draft.ts";
import { allowedNodeIds } from "./nodes.ts";
import { firstReplicaVolume } from "./replica-volumes.ts";
import { mountedSource } from "./volume-groups.ts";

/** Whether a node has the volume, or had it when a slot was pinned there. The node may be down. */
export const volumeExists = (name: string, { swarm }: StackDraft): boolean =>
  swarm.volumeNodes.has(name) || swarm.pinnedVolumes?.includes(name) === true;

/** The volume whose mount is the closest one above `target`. */
function enclosingVolume(target: string, { fields, storage }: ServiceDraft): DraftMount | undefined {
  const [closest] = fields.volumes
    .map((mount) => posix.resolve("/", String(mount.target)))
    .filter((path) => isPathWithin(path, target))
    .sort((a, b) => b.length - a.length);
  return storage.find((mount) => mount.type === "volume" && posix.resolve("/", mount.target) === closest);
}

/** Whether the files at an image's `VOLUME` will be in a pinned volume. Call it after the other mounts are translated. */
export function isInPinnedVolume(target: string, service: ServiceDraft, stack: StackDraft): boolean {
  const { project, services, swarm } = stack;
  const outer = enclosingVolume(target, service);
  if (!outer) return false;
  const type = project.volumes[outer.source]?.driver_opts.type ?? "";
  if (type === "tmpfs" || networkFileSystems.test(type)) return false;
  const name = firstReplicaVolume(mountedSource(outer, stack));
  // The files stay in the volume after its pin is turned off.
  if (swarm.imageVolumeHolders?.includes(name)) return true;
  const isPinned = swarm.pinnedVolumes?.includes(name);
  const nodeIds = swarm.volumeNodes.get(name) ?? (isPinned ? [] : allowedNodeIds(service.source, swarm));
  // A task on such a node would get an anonymous volume, and lose it when it is replaced.
  if (swarm.nodes.some(({ id, runsDocker }) => runsDocker && nodeIds.includes(id))) return false;
  if (isPinned || isBackupJob(service)) return true;
  const sharers = services.filter(({ source }) => source.volumes.some((mount) => mount.source === outer.source));
  return [service, ...sharers].some(staysWithData);
}
