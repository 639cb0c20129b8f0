/**
 * Features that a task may need from its node. A node lists those that it supports among its plugins, so Docker's nodes
 * and older versions of Skein, which would run such a task wrongly, never get it. Pure.
 */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { deviceRequirements } from "./devices.ts";
import { imageTransferRequirement } from "./image-pin.ts";
import { needsPolicy, POLICY_FEATURE } from "../policy/specs.ts";
import { labelRequirements } from "../../base/labels/values.ts";

export const FEATURE_PLUGIN_TYPE = "Feature";
/** As a manager, the node honours `skein service pin`. */
export const SERVICE_PIN_FEATURE = "service-pin";

export interface FeatureRequirement {
  readonly feature: string;
  /** What `service ps` shows for a pending task, followed by "on 2 nodes". */
  readonly reason: string;
}

/** Each returns what a task needs for one feature, if it uses that feature. */
const requirements: readonly ((task: Task) => FeatureRequirement | FeatureRequirement[] | undefined)[] = [
  deviceRequirements,
  (task) => (needsPolicy(task) ? { feature: POLICY_FEATURE, reason: "network policy not supported" } : undefined),
  imageTransferRequirement,
  ({ serviceAnnotations }) => labelRequirements(serviceAnnotations?.labels),
];

export const requiredFeatures = (task: Task): FeatureRequirement[] => requirements.flatMap((of) => of(task) ?? []);

export const hasFeature = ({ description }: Node, feature: string): boolean =>
  description?.engine?.plugins.some(({ type, name }) => type === FEATURE_PLUGIN_TYPE && name === feature) ?? false;
