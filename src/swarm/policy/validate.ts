/** Rejects policy labels that would protect nothing: misspelt, misplaced, or on networks where nothing enforces them. */
import type { NetworkSpec, ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { isPolicyLabel, POLICY_DEFAULT_LABEL } from "../../base/policy/labels.ts";
import { isLikePolicyLabel, misplacedPolicyProblem } from "../../base/policy/misplaced.ts";
import { driverName } from "../manager/allocator/drivers.ts";
import type { Reader } from "../store/memory.ts";
import { hasPolicyLabels, networkIdsOf, subjectOf } from "./specs.ts";

const containerLabels = (spec: ServiceSpec | undefined) =>
  spec?.task?.runtime.case === "container" ? spec.task.runtime.value.labels : {};

/** Labels that the `previous` spec already had are not checked, so that such a service can still be updated. */
export function servicePolicyProblem(
  spec: ServiceSpec,
  previous: ServiceSpec | undefined,
  store: Pick<Reader, "get">,
): string | undefined {
  const labels = spec.annotations?.labels ?? {};
  const isNew = (label: string) => previous?.annotations?.labels[label] !== labels[label];
  const { from, to } = subjectOf({ spec }).policy;
  const invalid = [...from, ...to].find(({ label, problem }) => problem && isNew(label));
  if (invalid) return invalid.problem;
  const misspelt = Object.keys(labels).find(
    (label) => isNew(label) && !isPolicyLabel(label) && isLikePolicyLabel(label),
  );
  if (misspelt) return `unknown label ${misspelt}: policy labels start with skein.policy.`;
  const added = Object.keys(containerLabels(spec)).filter((label) => !(label in containerLabels(previous)));
  const misplaced = misplacedPolicyProblem(added, "service");
  if (misplaced || !hasPolicyLabels(labels)) return misplaced;

  const networks = networkIdsOf(spec).flatMap((id) => store.get("network", id)?.spec ?? []);
  for (const network of networks) {
    const obstacle = obstacleOn(network);
    if (obstacle) return `a service with policy labels cannot use network ${network.annotations?.name}: ${obstacle}`;
  }
  if (networks.length > 0) return undefined;
  return "a service with policy labels needs an overlay network: attach it to one with --network";
}

function obstacleOn(network: NetworkSpec): string | undefined {
  if (driverName(network) !== "overlay") return "policy is enforced only on overlay networks";
  const subnets = network.ipam?.configs.filter(({ subnet }) => !subnet.includes(":")) ?? [];
  // Routing between the subnets replaces the source MAC, which is part of a caller's identity.
  return subnets.length > 1 ? "policy is not enforced on networks with several IPv4 subnets" : undefined;
}

export function networkPolicyProblem(spec: NetworkSpec): string | undefined {
  const { [POLICY_DEFAULT_LABEL]: value = "allow", ...others } = spec.annotations?.labels ?? {};
  const unknown = Object.keys(others).find(isLikePolicyLabel);
  if (unknown) return `unknown network label ${unknown}: the only policy label of networks is ${POLICY_DEFAULT_LABEL}`;
  if (value === "allow") return undefined;
  if (value !== "deny") return `invalid value of label ${POLICY_DEFAULT_LABEL}: '${value}': must be allow or deny`;
  const obstacle = spec.ingress ? "policy does not apply to published ports" : obstacleOn(spec);
  return obstacle && `network ${spec.annotations?.name} cannot have label ${POLICY_DEFAULT_LABEL}: ${obstacle}`;
}
