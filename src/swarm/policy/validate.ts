/** Rejects policy labels on networks where nothing enforces them. */
import type { NetworkSpec, ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { POLICY_DEFAULT_LABEL, isDenyNetwork } from "../../base/policy/labels.ts";
import { driverName } from "../manager/deciding/allocator/drivers.ts";
import type { Reader } from "../store/memory.ts";
import { hasPolicyLabels, networkIdsOf } from "./specs.ts";

export function servicePolicyProblem(spec: ServiceSpec, store: Pick<Reader, "get">): string | undefined {
  if (!hasPolicyLabels(spec.annotations?.labels)) return undefined;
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
  if (!isDenyNetwork(spec.annotations?.labels)) return undefined;
  const obstacle = spec.ingress ? "policy does not apply to published ports" : obstacleOn(spec);
  return obstacle && `network ${spec.annotations?.name} cannot have label ${POLICY_DEFAULT_LABEL}: ${obstacle}`;
}
