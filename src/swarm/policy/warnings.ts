/** Finds policies that do not have the effect that their labels suggest. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { ANY_CALLER, callersMatching } from "../../base/policy/identity.ts";
import { hasFeature } from "../features.ts";
import { isOnNode } from "../manager/tasks.ts";
import type { ControlApi } from "../types.ts";
import { hasPolicyLabels, POLICY_FEATURE, subjectOf } from "./specs.ts";

/** A missing caller is no error, because the services of a stack are created in any order. */
export function missingCallers(service: Pick<Service, "spec">, swarm: Pick<ControlApi, "services">): string[] {
  const { workload, policy } = subjectOf(service);
  if (policy.from.length === 0) return [];
  const workloads = [workload, ...swarm.services().map((other) => subjectOf(other).workload)];
  const known = new Set([ANY_CALLER, ...workloads.flatMap(callersMatching)]);
  return policy.from.flatMap(({ label, peers }) =>
    peers
      .filter((caller) => !known.has(caller) && !caller.startsWith("container:"))
      .map((caller) => `label ${label} of ${workload.name} names ${caller}, which matches no service yet`),
  );
}

/** Names the nodes that run tasks of these services without enforcing their current labels. */
export function enforcementWarnings(swarm: Pick<ControlApi, "tasks" | "node">, services: readonly Service[]): string[] {
  const covered = services.filter(({ spec }) => hasPolicyLabels(spec?.annotations?.labels));
  const names = new Map(covered.map(({ id, spec }) => [id, spec?.annotations?.name]));
  const warnings = new Set<string>();
  for (const task of names.size > 0 ? swarm.tasks() : []) {
    const node = names.has(task.serviceId) && isOnNode(task) ? swarm.node(task.nodeId) : undefined;
    if (!node || hasFeature(node, POLICY_FEATURE)) continue;
    warnings.add(`node ${node.description?.hostname} cannot enforce the policy of ${names.get(task.serviceId)}`);
  }
  return [...warnings];
}
