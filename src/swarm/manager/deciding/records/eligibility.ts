/** Decides on which nodes a global service or job runs a task. This module is pure. */
import type { Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { constraintsOf, meets } from "./constraints.ts";
import { isInvalid } from "../../common/tasks.ts";

const constraintsOfService = memoize(({ spec }: Service) => constraintsOf(spec?.task));

export function isEligible(node: Node | undefined, service: Service): boolean {
  if (!node || isInvalid(node) || node.spec?.membership !== NodeSpec_Membership.ACCEPTED) return false;
  const constraints = constraintsOfService(service);
  return constraints !== undefined && meets(node, constraints);
}

/** A paused node keeps its task, but gets no new one. */
export const getsNewTask = (node: Node | undefined, service: Service): boolean =>
  node?.spec?.availability === NodeSpec_Availability.ACTIVE && isEligible(node, service);
