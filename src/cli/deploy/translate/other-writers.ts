/**
 * Refuses to start a service on the database of one that is not in the file but still runs: after a rename, or in a copy
 * of the project under another name. At best it would wait, and the deploy with it.
 */
import { posix } from "node:path";
import { int, optional, struct } from "../../../base/go-json.ts";
import { type Labels, labelValue } from "../../../base/labels/values.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { isBackupJob, isSocketMount, mustComplete, type StackDraft } from "./draft.ts";
import type { DeployedService } from "./inputs.ts";
import { allowedNodeIds } from "./nodes.ts";
import { nodesOfService } from "./paths.ts";
import { firstReplicaVolume } from "./replica-volumes.ts";
import { mountedSource } from "./volume-groups.ts";

type Spec = DeployedService["Spec"];

const serviceMode = struct({ Replicated: optional(struct({ Replicas: int })) });
const keepsRunning = ({ Mode }: Spec): boolean =>
  "Global" in Mode || (serviceMode(Mode, "").Replicated?.Replicas ?? 0) > 0;

const allowsOtherWriters = (labels: Labels): boolean => labelValue(labels, "skein.placement.writers") === "multiple";

const mountKey = (type: string, source: string, ...paths: string[]): string =>
  JSON.stringify([type, ...[firstReplicaVolume(source), ...paths].map((path) => posix.resolve("/", path))]);

const writtenMount = (spec: Spec, key: string) =>
  spec.TaskTemplate.ContainerSpec.Mounts.find(
    ({ Type, Source, Target, ReadOnly, VolumeOptions }) =>
      !ReadOnly && mountKey(Type, Source, Target, VolumeOptions.Subpath) === key,
  );

const writesTo = (spec: Spec, key: string): boolean => keepsRunning(spec) && writtenMount(spec, key) !== undefined;

export function checkOtherWriters(stack: StackDraft, leftOver: readonly string[]): void {
  const { project, services, swarm, findings } = stack;
  const isForeign = ({ Labels }: Spec) => Labels[STACK_LABEL] !== project.name;
  const others = swarm.services
    .map(({ Spec }) => Spec)
    .filter((spec) => (leftOver.includes(spec.Name) || isForeign(spec)) && !allowsOtherWriters(spec.Labels))
    .filter(({ Name }) => swarm.databases?.some((found) => found.service === Name));
  for (const service of services) {
    const labels = { ...service.labels, ...service.source.deploy.labels };
    const isPinned = labelValue(labels, "skein.placement.stay") === "true";
    const isJob = service.source.deploy.mode.endsWith("-job") || mustComplete(service, stack);
    if (allowsOtherWriters(labels) || service.replicas === 0 || isBackupJob(service)) continue;
    for (const mount of service.storage) {
      const source = mountedSource(mount, stack);
      if (!source || !mount.isWritable || isSocketMount(mount)) continue;
      // Such a template gives each service its own storage.
      if (/\{\{[^}]*\.(?:Service\.|Task\.(?:ID|Name))/.test(source)) continue;
      const subpath = service.source.volumes.find(({ target }) => target === mount.target)?.volume.subpath ?? "";
      const key = mountKey(mount.type, source, mount.target, subpath);
      const nodeIds = mount.type === "bind" ? nodesOfService(service, stack) : allowedNodeIds(service.source, swarm);
      const writer = others.find((other) => {
        const own = posix.resolve("/", firstReplicaVolume(writtenMount(other, key)?.Source ?? ""));
        return (
          keepsRunning(other) &&
          swarm.databases?.some(
            (found) =>
              found.service === other.Name &&
              posix.resolve("/", found.source) === own &&
              (isForeign(other) ? !isJob && nodeIds.includes(found.nodeId ?? "") : isPinned),
          )
        );
      });
      if (!writer || (service.existing && writesTo(service.existing, key))) continue;
      const danger = `writes to the database in ${source}, and two servers would corrupt it`;
      const other = writer.Labels[STACK_LABEL];
      const advice = isForeign(writer)
        ? `${writer.Name} ${danger}. ${other ? `If this is the project ${other}, add -p ${other}. ` : ""}` +
          `Otherwise give this service its own ${mount.type === "bind" ? "directory" : "volume"}, or first remove ${writer.Name}`
        : `${writer.Name} has left the file, but still ${danger}. If this service replaces it, deploy with --prune`;
      findings.fail(
        service.place,
        `${advice}. If several writers are safe, set skein.placement.writers=multiple under deploy.labels`,
      );
    }
  }
}
