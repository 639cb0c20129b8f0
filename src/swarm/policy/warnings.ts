/** Finds policies that do not have the effect that their labels suggest. This file does no I/O. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { ANY_CALLER, callersMatching, callersOf } from "../../base/policy/identity.ts";
import { hasFeature } from "../specs/features.ts";
import { stateOf } from "../manager/common/tasks.ts";
import type { ControlApi } from "../types.ts";
import { hasPolicyLabels, policyRevision, policySubjectOf } from "./specs.ts";
import { liftedDirections, POLICY_MODE_LABEL, wordsOf } from "../../base/policy/labels.ts";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";

type Described = Pick<Service, "spec">;

/**
 * Returns, for each service, warnings about callers that its labels name and that do not exist. A missing caller is not
 * an error, because the services of a stack are created in any order.
 */
export function missingCallers(services: readonly Described[], swarm: Pick<ControlApi, "services">): string[][] {
  const subjects = services.map(policySubjectOf);
  if (subjects.every(({ policy }) => policy.from.length === 0)) return services.map(() => []);
  const all = [...subjects, ...swarm.services().map(policySubjectOf)];
  const known = new Set([ANY_CALLER, ...all.flatMap(({ workload }) => callersMatching(workload))]);
  return subjects.map(({ workload, policy }) => {
    const stack = workload.kind === "service" ? workload.stack : "";
    return policy.from.flatMap(({ label, text }) =>
      wordsOf(text === "none" ? "" : text)
        .map((word) => callersOf(word, stack) ?? [])
        .filter((callers) => !callers.some((caller) => known.has(caller) || caller.startsWith("container:")))
        .map(([caller]) => `label ${label} of ${workload.name} names ${caller}, which matches no service yet`),
    );
  });
}

/**
 * Warns of a change that removes a service's restrictions, such as a rollback, or a deploy without the file that has
 * the policy labels.
 */
export function liftedPolicy(before: ServiceSpec | undefined, after: ServiceSpec | undefined): string | undefined {
  const labels = after?.annotations?.labels;
  const lifted = after ? liftedDirections(before?.annotations?.labels, labels) : [];
  if (lifted.length === 0) return undefined;
  const connections = lifted.map((direction) => (direction === "from" ? "inbound" : "outside")).join(" and ");
  const why =
    labels?.[POLICY_MODE_LABEL] === "audit" ? "it is in audit mode" : `it has no ${lifted.join(" or ")} label`;
  return `the network policy of ${after?.annotations?.name} no longer restricts its ${connections} connections: ${why} now`;
}

/** Names the nodes that run tasks of these services without enforcing their current labels. */
export function enforcementWarnings(swarm: Pick<ControlApi, "tasks" | "node">, services: readonly Service[]): string[] {
  const covered = new Map(services.map(({ id, spec }) => [id, spec?.annotations]));
  const warnings = new Set<string>();
  for (const task of swarm.tasks()) {
    const service = covered.get(task.serviceId);
    if (!service || stateOf(task) !== TaskState.RUNNING) continue;
    const enforced = task.status?.policyRevision ?? "";
    const current = policyRevision(service);
    const node = enforced === "" && current === "" ? undefined : swarm.node(task.nodeId);
    if (!node) continue;
    const name = node.description?.hostname ?? node.id;
    if (hasFeature(node, "network-policy")) {
      if (enforced !== current)
        warnings.add(`node ${name} has not applied the current policy labels of ${service.name}`);
    } else if (hasPolicyLabels(service.labels)) {
      warnings.add(`node ${name} cannot enforce the policy of ${service.name}, and still runs one of its tasks`);
    }
  }
  return [...warnings];
}
