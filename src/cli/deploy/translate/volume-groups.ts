/** Finds the services of a project that share storage, and declares them to the managers. */
import { stackServiceKey } from "../../../base/compose-names.ts";
import { serviceListEntry } from "./lifecycle.ts";
import { type DraftMount, isBackupJob, isCommonPath, isSocketMount, literalText, type StackDraft } from "./draft.ts";

export const PEERS_LABEL = "skein.volume.peers";

/** Groups the members that have a source in common, directly or through others. */
export function groupsBySource<T>(members: readonly T[], sourcesOf: (member: T) => readonly string[]): T[][] {
  const remaining = new Map(members.map((member) => [member, sourcesOf(member)]));
  const groups: T[][] = [];
  for (const first of remaining.keys()) {
    const group = new Set([first]);
    for (const member of group) {
      const sources = remaining.get(member) ?? [];
      remaining.delete(member);
      for (const [candidate, theirs] of remaining)
        if (theirs.some((name) => sources.includes(name))) group.add(candidate);
    }
    groups.push([...group]);
  }
  return groups;
}

/** The name of a volume, or the path of a bind mount. It is empty for an anonymous volume. */
export function mountedSource({ type, source }: DraftMount, { objects }: StackDraft): string {
  const name = type === "volume" ? objects.volumes[source]?.name : source;
  return typeof name === "string" ? name : "";
}

/** The file's services with their mounts by name, including those that an earlier deploy with another profile created. */
function deployedMembers(stack: StackDraft) {
  const { project, services, swarm, disabledServices = [] } = stack;
  const enabled = services
    .filter((service) => !isBackupJob(service))
    .map((service) => ({
      key: stackServiceKey(project, service.name),
      labels: service.getsDefaults ? service.labels : undefined,
      mounts: service.storage.map((mount) => ({
        ...mount,
        source: mount.type === "bind" ? literalText(service, mount.source) : mountedSource(mount, stack),
      })),
    }));
  const disabled = swarm.services
    .map(({ Spec }) => Spec)
    .filter(
      ({ Name, Labels }) => disabledServices.includes(Name) && (Labels["skein.volume.access"] ?? "none") === "none",
    )
    .map(({ Name, TaskTemplate }) => ({
      key: Name.slice(`${project.name}_`.length),
      labels: undefined,
      mounts: TaskTemplate.ContainerSpec.Mounts.map(({ Type, Source, Target, ReadOnly }) => ({
        type: Type,
        source: Source,
        target: Target,
        isWritable: !ReadOnly,
      })),
    }));
  return [...enabled, ...disabled];
}

/**
 * Lists each service's peers. The managers see one service at a time, so they could neither distinguish a second role of one
 * program from a renamed copy, nor know when a group is complete.
 */
export function declarePeers(stack: StackDraft): void {
  const members = deployedMembers(stack);
  const data = members
    .flatMap(({ mounts }) => mounts)
    .filter((mount) => mount.source && (mount.type === "volume" || mount.isWritable))
    .filter((mount) => !isSocketMount(mount) && !isCommonPath(mount.source))
    .map(({ source }) => source);
  const groups = groupsBySource(members, ({ mounts }) =>
    mounts.flatMap(({ source }) => (data.includes(source) ? source : [])),
  );
  for (const group of groups.filter(({ length }) => length > 1)) {
    for (const { key, labels } of group) {
      const peers = group.flatMap((peer) => (peer.key === key ? [] : serviceListEntry(peer.key, stack)));
      if (labels) labels[PEERS_LABEL] = peers.sort().join(",");
    }
  }
}
