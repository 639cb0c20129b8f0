/**
 * Refuses to start a service on the database of one that has left the file but still runs, as after a rename. The managers
 * would make it wait, and the deploy with it.
 */
import { posix } from "node:path";
import { int, optional, struct } from "../../../base/go-json.ts";
import { type Labels, labelValue } from "../../../base/labels/values.ts";
import { isSocketMount, type StackDraft } from "./draft.ts";
import type { DeployedService } from "./inputs.ts";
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

export function checkLeftOverWriters(stack: StackDraft, leftOver: readonly string[]): void {
  const { services, swarm, findings } = stack;
  const others = swarm.services
    .map(({ Spec }) => Spec)
    .filter(({ Name, Labels }) => leftOver.includes(Name) && !allowsOtherWriters(Labels));
  for (const service of services) {
    const labels = { ...service.labels, ...service.source.deploy.labels };
    const isPinned = labelValue(labels, "skein.placement.stay") === "true";
    if (!isPinned || allowsOtherWriters(labels) || service.replicas === 0) continue;
    for (const mount of service.storage) {
      const source = mountedSource(mount, stack);
      if (!source || !mount.isWritable || isSocketMount(mount)) continue;
      // Such a template gives each service its own storage.
      if (/\{\{[^}]*\.(?:Service\.|Task\.(?:ID|Name))/.test(source)) continue;
      const subpath = service.source.volumes.find(({ target }) => target === mount.target)?.volume.subpath ?? "";
      const key = mountKey(mount.type, source, mount.target, subpath);
      const writer = others.find((other) => {
        const own = posix.resolve("/", firstReplicaVolume(writtenMount(other, key)?.Source ?? ""));
        return (
          keepsRunning(other) &&
          swarm.databases?.some((found) => found.service === other.Name && posix.resolve("/", found.source) === own)
        );
      });
      if (!writer || (service.existing && writesTo(service.existing, key))) continue;
      findings.fail(
        service.place,
        `${writer.Name} has left the file, but still writes to the database in ${source}, and two servers would corrupt it. ` +
          "If this service replaces it, deploy with --prune. " +
          "If several writers are safe, set skein.placement.writers=multiple under deploy.labels",
      );
    }
  }
}
