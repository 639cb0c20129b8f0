/** Decides which of the nodes' volumes `skein compose down --volumes` may delete. This file is pure. */
import { projectOfVolume } from "../../base/compose-names.ts";
import { type Decoded, dict, list, str, struct } from "../../base/go-json.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import type { StatefulSlotView } from "../../swarm/volumes/slot-views.ts";

const mount = struct({ Type: str, Source: str, VolumeOptions: struct({ Labels: dict(str) }) });
export const mountingService = struct({
  ID: str,
  Spec: struct({
    Name: str,
    Labels: dict(str),
    TaskTemplate: struct({ ContainerSpec: struct({ Mounts: list(mount) }) }),
  }),
});
type MountingService = Decoded<typeof mountingService>;

export interface VolumeClaims {
  readonly project: string;
  /** The volumes of the project's file, if there is one. */
  readonly declared: readonly { readonly name: string; readonly external: boolean }[];
  /** The services of all stacks. */
  readonly services: readonly MountingService[];
  /** The volumes of all services' slots, with their templates expanded. */
  readonly slots: readonly { readonly serviceId: string; readonly source: string }[];
}

/** Whether `down` removes the service: it is in the stack, or is a one-off of it. */
export const isOfProject = ({ Spec: { Labels } }: MountingService, project: string): boolean =>
  (Labels[STACK_LABEL] ?? Labels["skein.run.stack"]) === project;

/** The names in a mount's source. That of volumes taken over from Compose may be a template with one for each replica. */
export const volumeNamesIn = (source: string): string[] => source.match(/\b[0-9a-f]{64}\b/g) ?? [source];

const mountsOf = ({ Spec }: MountingService) =>
  Spec.TaskTemplate.ContainerSpec.Mounts.filter(({ Type }) => Type === "volume");

/** Splits the volumes that concern the project into its own, and those that must stay, with the reason. */
export function sortVolumes<Volume extends { name: string; labels: Readonly<Record<string, string>> }>(
  volumes: readonly Volume[],
  { project, declared, services, slots }: VolumeClaims,
) {
  // `docker stack deploy` labels the mounts of all volumes but the external ones.
  const deployed = services
    .filter(({ Spec }) => Spec.Labels[STACK_LABEL] === project)
    .flatMap(mountsOf)
    .flatMap(({ Source, VolumeOptions }) =>
      volumeNamesIn(Source).map((name) => ({ name, external: VolumeOptions.Labels[STACK_LABEL] !== project })),
    );
  const claims = Map.groupBy([...declared, ...deployed], ({ name }) => name);
  const slotsOf = Map.groupBy(slots, ({ serviceId }) => serviceId);
  const otherUsers = new Map(
    services
      .filter((service) => !isOfProject(service, project))
      .flatMap((service) =>
        [
          ...mountsOf(service).map(({ Source }) => Source),
          ...(slotsOf.get(service.ID) ?? []).map(({ source }) => source),
        ].map((name) => [name, service.Spec.Name] as const),
      ),
  );
  const own: Volume[] = [];
  const kept = new Map<string, string>();
  for (const volume of volumes) {
    const { name } = volume;
    const owner = projectOfVolume(volume.labels);
    if (owner !== project && !claims.has(name)) continue;
    if (claims.get(name)?.some(({ external }) => external)) kept.set(name, "it is external");
    else if (owner !== undefined && owner !== project) kept.set(name, `the project ${owner} has created it`);
    else if (otherUsers.has(name)) kept.set(name, `the service ${otherUsers.get(name)} mounts it`);
    else own.push(volume);
  }
  // After a move, a volume's name is on several nodes.
  return { own: own.filter(({ name }) => !kept.has(name)), kept };
}

/** The slots that wait for a removed node, and have only volumes of the project there. No node can delete those. */
export function lostSlots(slots: readonly StatefulSlotView[], claims: VolumeClaims): StatefulSlotView[] {
  return slots.flatMap((slot) => {
    const volumes = slot.volumes.filter(({ node, pin }) => node?.state === "removed" && pin !== "none");
    const { own } = sortVolumes(
      volumes.map(({ source }) => ({ name: source, labels: {} })),
      claims,
    );
    return volumes.length > 0 && own.length === volumes.length ? { ...slot, volumes } : [];
  });
}
