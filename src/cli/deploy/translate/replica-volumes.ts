/**
 * Under Compose, replicas share a named volume, and each has its own anonymous ones. A spec must say both even for a
 * single replica, because `docker service scale` changes only the count.
 */
import { valueAt } from "../../../base/collections/object.ts";
import { becomesJob, type ServiceDraft, type StackDraft, staysWithData } from "./draft.ts";

export const SHARING_LABEL = "skein.replica.volumes";

export type ReplicaVolumes = readonly (readonly [replica: number, name: string])[];

/** A template that gives these replicas their volumes, and any other one a name derived from `key`. */
export function volumePerSlot(key: string, names: ReplicaVolumes): string {
  const cases = names.map(([slot, name]) => `if eq .Task.Slot "${slot}"}}${name}{{else`);
  return `{{${cases.join(" ")}}}${key}-{{.Task.Slot}}{{end}}`;
}

/** The first replica's volume in a result of `volumePerSlot`. Any other name is returned as it is. */
export const firstReplicaVolume = (name: string): string =>
  /^\{\{if eq \.Task\.Slot "1"\}\}([\w.-]+)\{\{else/.exec(name)?.[1] ?? name;

/**
 * Whether the spec says which volumes its replicas share. A deployed one begins to with a restart, with more replicas,
 * or when it loses the constraint that kept them together.
 */
export function declaresSharing({ takesNewDefaults, existing, replicas, constraints }: ServiceDraft): boolean {
  const gainsReplicas = replicas > 1 && replicas > Number(valueAt(existing, ["Mode", "Replicated", "Replicas"]));
  const losesConstraint = existing?.TaskTemplate.Placement.Constraints.some((old) => !constraints.includes(old));
  return takesNewDefaults || gainsReplicas || losesConstraint || existing?.Labels[SHARING_LABEL] !== undefined;
}

/** Whether a single replica is always slot 1. A job's is not, and an unpinned service may keep any when it scales down. */
export function keepsFirstSlot(service: ServiceDraft, stack: StackDraft): boolean {
  return staysWithData(service) && !becomesJob(service, stack) && !service.source.deploy.mode.endsWith("-job");
}
