/**
 * Gives a rollback target some settings of the spec that it skips. Docker would roll back to the skipped spec, and so keep
 * them. This module is pure.
 */
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { PortConfig } from "#proto/docker/swarmkit/types_pb.js";
import { domainLabels, domainsOf, PASSWORD_LABEL } from "../../../../../base/net/https-labels.ts";
import { publishLabels, publishProblem } from "../../../../../base/net/publish-labels.ts";
import { isPolicyLabel } from "../../../../../base/policy/labels.ts";
import { hasPolicyLabels } from "../../../../policy/specs.ts";
import { publishedPortSpec } from "../../../../specs/published-ports.ts";
import { hasPinLabel } from "../../records/pinned.ts";

/** The ports and domains of `reopened` do not count as closed. */
export const withCarriedSettings = (target: ServiceSpec, skipped: ServiceSpec | undefined, reopened: ServiceSpec) =>
  withEnoughReplicas(
    withoutClosedPorts(withProtections(withoutClosedDomains(target, skipped, reopened), skipped), skipped, reopened),
    skipped,
  );

/** Carries the network policy, the password and the pin. They took effect at once, also on the target's tasks. */
function withProtections(target: ServiceSpec, skipped: ServiceSpec | undefined): ServiceSpec {
  const current = skipped?.annotations?.labels ?? {};
  const gainsPin = hasPinLabel(skipped?.annotations) && !hasPinLabel(target.annotations);
  const isCarried = ([label]: [string, string]) => {
    if (label === PASSWORD_LABEL) return label in current && domainsOf(target.annotations?.labels).length > 0;
    return isPolicyLabel(label) ? hasPolicyLabels(current) : gainsPin && label.startsWith("skein.placement.");
  };
  if (!target.annotations) return target;
  const own = Object.entries(target.annotations.labels).filter((entry) => !isCarried(entry));
  const labels = Object.fromEntries([...own, ...Object.entries(current).filter(isCarried)]);
  return { ...target, annotations: { ...target.annotations, labels } };
}

/** Removes the domains that the skipped spec has closed. If it has added one, they may only have another name. */
function withoutClosedDomains(
  target: ServiceSpec,
  skipped: ServiceSpec | undefined,
  reopened: ServiceSpec,
): ServiceSpec {
  const { annotations } = target;
  const own = domainsOf(annotations?.labels);
  const open = [skipped, reopened].flatMap((spec) => domainsOf(spec?.annotations?.labels));
  if (!annotations || own.every((domain) => open.includes(domain)) || open.some((domain) => !own.includes(domain)))
    return target;
  const labels = { ...annotations.labels };
  for (const { label, entries } of domainLabels(labels)) {
    const kept = entries.flatMap(({ domain, path }) => (open.includes(domain) ? domain + path : []));
    if (kept.length > 0) labels[label] = kept.join(",");
    else delete labels[label];
  }
  const isServed = domainsOf(labels).length > 0;
  const rest = Object.entries(labels).filter(([label]) => isServed || !label.startsWith("skein.https."));
  return { ...target, annotations: { ...annotations, labels: Object.fromEntries(rest) } };
}

const isSamePort = (a: PortConfig, b: PortConfig): boolean =>
  a.protocol === b.protocol &&
  a.publishedPort === b.publishedPort &&
  (a.publishedPort !== 0 || a.targetPort === b.targetPort);

/**
 * Removes the ports that the skipped spec has closed, and carries the addresses of the others.
 * A port that has only got another number is not closed.
 */
function withoutClosedPorts(target: ServiceSpec, skipped: ServiceSpec | undefined, reopened: ServiceSpec): ServiceSpec {
  const { annotations, endpoint } = target;
  if (!annotations || !endpoint) return target;
  const open = [skipped, reopened].flatMap((spec) => spec?.endpoint?.ports ?? []);
  const added = open.filter((port) => !endpoint.ports.some((own) => isSamePort(own, port)));
  const ports = endpoint.ports.filter(
    (own) =>
      open.some((port) => isSamePort(own, port)) ||
      added.some(({ protocol, targetPort }) => protocol === own.protocol && targetPort === own.targetPort),
  );
  const addresses = publishLabels(skipped?.annotations?.labels ?? {}).filter(([label]) => label.endsWith(".address"));
  const fitsPorts = ([label, value]: [string, string]) =>
    !publishProblem({ [label]: value }, ports.map(publishedPortSpec));
  const labels = Object.fromEntries([...Object.entries(annotations.labels), ...addresses].filter(fitsPorts));
  return { ...target, annotations: { ...annotations, labels }, endpoint: { ...endpoint, ports } };
}

/** The older target may have far fewer replicas. */
function withEnoughReplicas(target: ServiceSpec, skipped: ServiceSpec | undefined): ServiceSpec {
  if (target.mode.case !== "replicated" || skipped?.mode.case !== "replicated") return target;
  return skipped.mode.value.replicas > target.mode.value.replicas ? { ...target, mode: skipped.mode } : target;
}
