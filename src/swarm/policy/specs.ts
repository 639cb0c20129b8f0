/** Reads network policy from the swarm's objects. */
import type { Network, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { isDenyNetwork, isPolicyLabel } from "../../base/policy/labels.ts";
import { type PolicySubject, serviceSubject } from "../../base/policy/verdict.ts";

export const POLICY_FEATURE = "network-policy";

export const subjectOf = ({ spec }: Pick<Service, "spec">): PolicySubject =>
  serviceSubject(spec?.annotations?.name ?? "", spec?.annotations?.labels);

export const hasPolicyLabels = (labels: Readonly<Record<string, string>> = {}): boolean =>
  Object.keys(labels).some(isPolicyLabel);

/** The IDs of a service's networks, without ingress. */
export const networkIdsOf = (spec: ServiceSpec | undefined): string[] =>
  (spec?.task?.networks.length ? spec.task.networks : (spec?.networks ?? [])).map(({ target }) => target);

export const deniesByDefault = (network: Network | undefined): boolean =>
  isDenyNetwork(network?.spec?.annotations?.labels);

/** Whether only a node that enforces policy may run the task. */
export const needsPolicy = ({ serviceAnnotations, networks }: Task): boolean =>
  hasPolicyLabels(serviceAnnotations?.labels) || networks.some(({ network }) => deniesByDefault(network));
