/** Finds policies that do not have the effect that their labels suggest. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { ANY_CALLER, callersMatching } from "../../base/policy/identity.ts";
import { hasFeature } from "../features.ts";
import { stateOf } from "../manager/tasks.ts";
import type { ControlApi } from "../types.ts";
import { hasPolicyLabels, POLICY_FEATURE, policyRevision, subjectOf } from "./specs.ts";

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
  const covered = new Map(services.map(({ id, spec }) => [id, spec?.annotations]));
  const warnings = new Set<string>();
  for (const task of swarm.tasks()) {
    const service = covered.get(task.serviceId);
    if (!service || stateOf(task) !== TaskState.RUNNING) continue;
    const [enforced, current] = [task.status?.policyRevision ?? "", policyRevision(service)];
    const node = enforced === "" && current === "" ? undefined : swarm.node(task.nodeId);
    if (!node) continue;
    const name = node.description?.hostname ?? node.id;
    if (hasFeature(node, POLICY_FEATURE)) {
      if (enforced !== current)
        warnings.add(`node ${name} has not applied the current policy labels of ${service.name}`);
    } else if (hasPolicyLabels(service.labels)) {
      warnings.add(`node ${name} cannot enforce the policy of ${service.name}, and still runs one of its tasks`);
    }
  }
  return [...warnings];
}
