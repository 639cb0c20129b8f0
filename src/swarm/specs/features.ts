/**
 * The rules that follow from the feature table. A node lists its features among its plugins, so Docker's nodes and
 * older versions of Skein never get work that they would do wrongly. This file does no I/O.
 */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { type DeviceFeature, deviceRequirements } from "./devices.ts";
import { type ConditionalFeature, type FeatureName, knownFeatures } from "./feature-table.ts";

export const FEATURE_PLUGIN_TYPE = "Feature";

export interface FeatureRequirement {
  readonly feature: FeatureName | DeviceFeature;
  /** What `service ps` shows for a pending task, followed by "on 2 nodes". */
  readonly reason: string;
}

/** Returns the features that this version announces on a host that meets the given conditions. */
export function announcedFeatures(conditions: Record<ConditionalFeature, boolean>): FeatureName[] {
  const isMet: Partial<Record<FeatureName, boolean>> = conditions;
  return knownFeatures.map(({ name }) => name).filter((name) => isMet[name] ?? true);
}

export const hasFeature = ({ description }: Node, feature: FeatureName | DeviceFeature): boolean =>
  description?.engine?.plugins.some(({ type, name }) => type === FEATURE_PLUGIN_TYPE && name === feature) ?? false;

export const requiredFeatures = (task: Task): FeatureRequirement[] => [
  ...deviceRequirements(task),
  ...knownFeatures.flatMap(({ name, taskObstacle }) => {
    const reason = taskObstacle?.(task);
    return reason ? { feature: name, reason } : [];
  }),
];

/** A node can become the leader from the moment that its promotion is requested until its demotion is complete. */
const canLead = (node: Node): boolean =>
  node.role === NodeRole.MANAGER || node.spec?.desiredRole === NodeRole.MANAGER || node.managerStatus !== undefined;

/**
 * Returns the managers that lack a feature. A node that has never described itself is left out, because a join that
 * failed halfway would otherwise disable the feature until someone removed that node.
 */
export const managersLacking = (nodes: readonly Node[], feature: FeatureName): Node[] =>
  nodes.filter((node) => canLead(node) && node.description !== undefined && !hasFeature(node, feature));
