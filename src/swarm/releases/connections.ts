/** Keeps restored services connected to those that a rollback leaves as they are, and to their visitors. Pure. */
import { clone } from "@bufbuild/protobuf";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { domainsOf, PASSWORD_LABEL } from "../../base/net/https-labels.ts";
import { stackOf } from "../specs/start-order.ts";
import { nameOf } from "../status/names.ts";

/** A service that does not go back. It lacks `saved` if it was added since the release, and `present` if it was removed. */
export interface Neighbour {
  readonly saved?: ServiceSpec | undefined;
  readonly present?: ServiceSpec | undefined;
}

const networksOf = (spec: ServiceSpec | undefined) => spec?.task?.networks ?? [];
const sharedNetwork = (spec: ServiceSpec, other: ServiceSpec | undefined) =>
  networksOf(spec).find(({ target }) => networksOf(other).some((network) => network.target === target));
const entryPoints = (spec: ServiceSpec | undefined): string[] => [
  ...(spec?.endpoint?.ports ?? []).flatMap(({ publishedPort, protocol }) =>
    publishedPort ? `${publishedPort}/${protocol}` : [],
  ),
  ...domainsOf(spec?.annotations?.labels ?? {}),
];
const sharesEntryPoint = (spec: ServiceSpec, other: ServiceSpec | undefined): boolean =>
  entryPoints(spec).some((entry) => entryPoints(other).includes(entry));

const policyLabels = /^skein\.policy\./;

function policyNames(spec: ServiceSpec, other: ServiceSpec | undefined): boolean {
  if (!other) return false;
  const name = nameOf({ spec: other });
  const words = Object.entries(spec.annotations?.labels ?? {}).flatMap(([label, value]) =>
    policyLabels.test(label) ? value.split(/[^\w.-]+/) : [],
  );
  return words.some((word) => word === name || `${stackOf(other)}_${word}` === name);
}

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
  const unmatched = neighbours.filter((other) => !other.saved || !other.present);
  if (unmatched.some((other) => policyNames(restored, other.saved) || policyNames(present, other.present)))
    keepLabels(spec, present, policyLabels);
  // A port or a domain has passed from a removed service to this one, or from this one to an added one.
  if (unmatched.some((other) => sharesEntryPoint(present, other.saved) || sharesEntryPoint(restored, other.present))) {
    keepLabels(spec, present, /^skein\.(?:https\.|publish\.|mesh$)/);
    // The release's code may rely on a password, its own or that of the proxy in front of it.
    const password = [
      restored,
      ...unmatched.map(({ saved }) => saved).filter((saved) => sharesEntryPoint(present, saved)),
    ]
      .map((it) => it?.annotations?.labels[PASSWORD_LABEL])
      .find(Boolean);
    const labels = spec.annotations?.labels ?? {};
    if (password && domainsOf(labels).length > 0) labels[PASSWORD_LABEL] ??= password;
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
