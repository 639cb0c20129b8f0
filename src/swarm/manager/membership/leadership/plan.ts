/**
 * Plans the leader's changes to the set of managers: promoting learners, removing members and updating node roles. This
 * module is pure. It removes at most one member at a time, and never if that would lose the quorum.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";

export interface EtcdMember {
  readonly id: bigint;
  readonly nodeId: string;
  readonly learner: boolean;
}

export interface MembershipState {
  readonly nodes: readonly Node[];
  readonly members: readonly EtcdMember[];
  /** The leader's own node. */
  readonly self: string;
  /** Whether the manager on this node is reachable. */
  readonly reachable: (nodeId: string) => boolean;
}

export type MembershipStep =
  | { readonly kind: "promoteMember"; readonly member: EtcdMember }
  | { readonly kind: "removeMember"; readonly member: EtcdMember }
  /** Transfer leadership, so that the new leader can remove this manager. */
  | { readonly kind: "moveLead"; readonly to: EtcdMember }
  | { readonly kind: "makeManager"; readonly nodeId: string }
  | { readonly kind: "makeWorker"; readonly nodeId: string }
  /** The manager cannot be removed yet: the quorum would be lost, or no other manager can take over the leadership. */
  | { readonly kind: "wait"; readonly nodeId: string };

/** A learner is not reported as reachable, because users take that to mean that another manager may fail. */
export function reachabilityOf({ learner }: EtcdMember, responds: boolean): RaftMemberStatus_Reachability {
  const { REACHABLE, UNKNOWN, UNREACHABLE } = RaftMemberStatus_Reachability;
  if (!responds) return UNREACHABLE;
  return learner ? UNKNOWN : REACHABLE;
}

/** Whether the remaining members retain a quorum without this one. */
export function removable(member: EtcdMember, { members, self, reachable }: MembershipState): boolean {
  if (member.learner) return true;
  const rest = members.filter((other) => !other.learner && other.id !== member.id);
  const active = rest.filter(({ nodeId }) => nodeId === self || reachable(nodeId));
  return rest.length > 0 && active.length >= Math.floor(rest.length / 2) + 1;
}

export function planMembership(state: MembershipState): MembershipStep[] {
  const { members, nodes, reachable, self } = state;
  const steps: MembershipStep[] = [];
  const byNode = new Map(members.map((member) => [member.nodeId, member]));
  const desired = new Set<string>();
  for (const node of nodes) {
    const member = byNode.get(node.id);
    if (node.spec?.desiredRole === NodeRole.MANAGER) {
      desired.add(node.id);
      if (node.role !== NodeRole.MANAGER) steps.push({ kind: "makeManager", nodeId: node.id });
      if (member?.learner) steps.push({ kind: "promoteMember", member });
    } else if (!member && (node.role === NodeRole.MANAGER || node.managerStatus)) {
      steps.push({ kind: "makeWorker", nodeId: node.id });
    }
  }
  const leaving = members.find((member) => !desired.has(member.nodeId));
  if (!leaving) return steps;
  if (!removable(leaving, state)) {
    steps.push({ kind: "wait", nodeId: leaving.nodeId });
  } else if (leaving.nodeId !== self) {
    steps.push({ kind: "removeMember", member: leaving });
  } else {
    const successor = members.find(
      ({ learner, nodeId }) => !learner && nodeId !== self && desired.has(nodeId) && reachable(nodeId),
    );
    steps.push(successor ? { kind: "moveLead", to: successor } : { kind: "wait", nodeId: self });
  }
  return steps;
}
