/** Builds the spec that a rollback gives a service: the release's code with the present data and size. Pure. */
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { clone, create, equals } from "@bufbuild/protobuf";
import { type Service, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { type ContainerSpec, type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { type Mount, PlacementSchema } from "#proto/docker/swarmkit/types_pb.js";
import { splitDomain } from "../../base/image-reference.ts";
import type { LabelName } from "../../base/labels/table.ts";
import { domainsOf, PASSWORD_LABEL } from "../../base/net/https-labels.ts";
import { isPinTurnedOff, modelTask, stays } from "../manager/deciding/records/pinned.ts";
import { containerOf } from "../specs/image-pin.ts";
import { AFTER_LABEL, prerequisitesOf } from "../specs/start-order.ts";
import { storageOf } from "../volumes/storage.ts";

/** These decide where a pinned service's data is, and who may write to it. */
const dataLabels: readonly LabelName[] = [
  "skein.compose.node",
  "skein.placement.stay",
  "skein.placement.writers",
  "skein.replica.volumes",
  "skein.volume.peers",
];

/** Equal for two specs that run the same image. */
export const imageIdentity = (container: ContainerSpec | undefined): string =>
  JSON.stringify([
    container?.image,
    container?.imagePin?.variants.map(({ id }) => id),
    container?.registryImage?.digest,
  ]);

/** Removes these services from `skein.after`. The next deploy adds them again. */
export function withoutWaitsFor(spec: ServiceSpec, names: ReadonlySet<string>): ServiceSpec {
  const { annotations } = spec;
  if (!annotations || !prerequisitesOf(spec).some((name) => names.has(name))) return spec;
  const { [AFTER_LABEL]: list = "", ...others } = annotations.labels;
  const waitingFor = (entries: string) => ({
    ...spec,
    annotations: { ...annotations, labels: { ...others, ...(entries && { [AFTER_LABEL]: entries }) } },
  });
  const kept = list.split(",").filter((entry) => !prerequisitesOf(waitingFor(entry)).some((name) => names.has(name)));
  return waitingFor(kept.join(","));
}

function restoreImage(restored: ContainerSpec, present: ContainerSpec): void {
  if (imageIdentity(restored) === imageIdentity(present)) {
    restored.imagePin = present.imagePin;
    restored.registryImage = present.registryImage;
  } else if (restored.registryImage?.digest) {
    // The tag may have moved since.
    restored.registryImage.exact = true;
  }
  // The release's credentials may have expired.
  if (splitDomain(restored.image).domain === splitDomain(present.image).domain)
    restored.pullOptions = present.pullOptions;
}

const mountsOf = ({ task }: ServiceSpec) => containerOf(task)?.mounts ?? [];

export const haveSameMounts = (first: ServiceSpec, second: ServiceSpec): boolean =>
  isDeepStrictEqual(mountsOf(first), mountsOf(second));

const dataMountsOf = (spec: ServiceSpec | undefined): Mount[] =>
  storageOf(modelTask(create(ServiceSchema, { spec }))).flatMap(({ mount, writable }) => (writable ? mount : []));

/** Whether the service is pinned, or writes to a volume or a host's directory without having turned its pin off. */
export const hasData = (service: Service): boolean =>
  stays(service) || (!isPinTurnedOff(service) && dataMountsOf(service.spec).length > 0);

/**
 * The release's mounts at paths where nothing is mounted now. Its code needs them. Only a deploy removes one again,
 * because it may have new data by then.
 */
function returningMounts(present: ServiceSpec, saved: readonly Mount[]): Mount[] {
  const pathOf = ({ target }: Mount) => posix.resolve("/", target);
  const mounted = mountsOf(present).map(pathOf);
  return saved.filter((mount) => !mounted.includes(pathOf(mount)));
}

/** Such a mount may have old data, or none any more. */
export const returningData = (present: ServiceSpec, saved: ServiceSpec): Mount[] =>
  returningMounts(present, dataMountsOf(saved));

export function restoredSpec(service: Service, present: ServiceSpec, saved: ServiceSpec): ServiceSpec {
  const spec = clone(ServiceSpecSchema, saved);
  const container = containerOf(spec.task);
  const presentContainer = containerOf(present.task);
  if (!spec.task || !spec.annotations || !container || !presentContainer) return present;
  spec.mode = present.mode;
  spec.task.forceUpdate = present.task?.forceUpdate ?? 0n;
  restoreImage(container, presentContainer);
  // A site must not become public again. The password's secret is not part of a release either.
  const password = present.annotations?.labels[PASSWORD_LABEL];
  if (password && domainsOf(spec.annotations.labels).length > 0) spec.annotations.labels[PASSWORD_LABEL] = password;
  if (hasData(service)) {
    const returning = returningMounts(present, mountsOf(saved));
    const isMoved = (mount: Mount) => returningData(present, saved).some(({ source }) => source === mount.source);
    container.mounts = [...presentContainer.mounts.filter((mount) => !isMoved(mount)), ...returning];
    const constraints = present.task?.placement?.constraints ?? [];
    if (spec.task.placement || constraints.length > 0)
      spec.task.placement = { ...(spec.task.placement ?? create(PlacementSchema)), constraints };
    for (const label of dataLabels) {
      const value = present.annotations?.labels[label];
      if (value === undefined) delete spec.annotations.labels[label];
      else spec.annotations.labels[label] = value;
    }
  }
  return spec;
}

/** `docker stack deploy` sends a service's secrets and configs in random order. */
function withSortedReferences(given: ServiceSpec): ServiceSpec {
  const spec = clone(ServiceSpecSchema, given);
  const container = containerOf(spec.task);
  const byTarget = (first: { target: unknown }, second: { target: unknown }) =>
    JSON.stringify(first.target).localeCompare(JSON.stringify(second.target));
  container?.secrets.sort(byTarget);
  container?.configs.sort(byTarget);
  return spec;
}

export const isSameServiceSpec = (first: ServiceSpec, second: ServiceSpec): boolean =>
  equals(ServiceSpecSchema, withSortedReferences(first), withSortedReferences(second));
