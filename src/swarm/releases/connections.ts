/** Keeps restored services connected to those that a rollback leaves as they are, and to their visitors. Pure. */
import { clone } from "@bufbuild/protobuf";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { domainsOf } from "../../base/net/https-labels.ts";

/** A service that does not go back. It lacks `saved` if it was added since the release, and `present` if it was removed. */
export interface Neighbour {
  readonly saved?: ServiceSpec | undefined;
  readonly present?: ServiceSpec | undefined;
}

const networksOf = (spec: ServiceSpec | undefined) => spec?.task?.networks ?? [];
const sharedNetwork = (spec: ServiceSpec, other: ServiceSpec | undefined) =>
  networksOf(spec).find(({ target }) => networksOf(other).some((network) => network.target === target));
const hasVisitors = (spec: ServiceSpec | undefined): boolean =>
  Boolean(spec?.endpoint?.ports.length) || domainsOf(spec?.annotations?.labels ?? {}).length > 0;

function keepLabels({ annotations }: ServiceSpec, present: ServiceSpec, pattern: RegExp): void {
  if (!annotations) return;
  annotations.labels = Object.fromEntries([
    ...Object.entries(annotations.labels).filter(([label]) => !pattern.test(label)),
    ...Object.entries(present.annotations?.labels ?? {}).filter(([label]) => pattern.test(label)),
  ]);
}

export function connectedSpec(
  restored: ServiceSpec,
  present: ServiceSpec,
  neighbours: readonly Neighbour[],
): ServiceSpec {
  const spec = clone(ServiceSpecSchema, restored);
  const networks = networksOf(spec);
  // The release's policy and entry points were written for another set of services.
  const unmatched = neighbours.filter((other) => !other.saved || !other.present);
  if (unmatched.length > 0) keepLabels(spec, present, /^skein\.policy\./);
  if (unmatched.some((other) => hasVisitors(other.saved ?? other.present))) {
    keepLabels(spec, present, /^skein\.(?:https\.|publish\.|mesh$)/);
    spec.endpoint = present.endpoint;
    networks.push(...networksOf(present).filter(({ target }) => !networks.some((own) => own.target === target)));
  }
  for (const other of neighbours) {
    if (sharedNetwork(spec, other.present)) continue;
    const former = sharedNetwork(restored, other.saved);
    const theirs = networksOf(other.present)[0];
    const network = sharedNetwork(present, other.present) ?? (former && theirs && { ...former, target: theirs.target });
    if (network) networks.push(network);
  }
  return spec;
}
