/**
 * Every feature that a node can announce. What this version announces, where tasks are scheduled, and the table
 * in docs/internals/protocols.md all follow from it. Pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { labelRequirements } from "../../base/labels/values.ts";
import { isProxyNetwork } from "../../base/net/https-labels.ts";
import { needsPolicy } from "../policy/specs.ts";
import { containerOf } from "./image-pin.ts";
import { isOneOff } from "./one-off.ts";

export interface FeatureDefinition {
  /** Completes the sentence "A node with this feature…". */
  readonly help: string;
  /** What the host must have. Without a condition, every node of this version announces the feature. */
  readonly condition?: string;
  /** Says why the task cannot run on a node without the feature. `service ps` appends "on 2 nodes" to the text. */
  readonly taskObstacle?: (task: Task) => string | undefined;
}

/** Creates the `taskObstacle` of a feature that service labels require. The label table says which labels do. */
const labelObstacle = (feature: string) => (task: Task) =>
  labelRequirements(task.serviceAnnotations?.labels).find((requirement) => requirement.feature === feature)?.reason;

/** A feature stays here even if this version never asks for it, because a leader of the previous release does. */
export const featureTable = {
  "network-policy": {
    help: "enforces network policy",
    condition: "a kernel that can filter bridged traffic",
    taskObstacle: (task) => (needsPolicy(task) ? "network policy not supported" : undefined),
  },
  "image-transfer": {
    help: "sends images to other nodes, and fetches images from them",
    taskObstacle({ spec }) {
      const container = containerOf(spec);
      if (!container?.imagePin?.needsTransfer) return undefined;
      return `image ${container.image} is in no registry, and fetching it from other nodes is not supported`;
    },
  },
  "image-prefetch": {
    help: "fetches an image before it has the task; as a manager, relays images to such nodes",
  },
  balance: {
    help: "honours the label `skein.balance`",
    taskObstacle: labelObstacle("balance"),
  },
  "volume-move": {
    help: "sends and receives volumes; as a manager, drives their moves",
    condition: "rsync",
  },
  "move-checks": {
    help: "checks whether a task could start",
  },
  "volume-identity": {
    help: "records and reports which data each pinned volume has",
  },
  "start-check": {
    help: "checks a pinned task's files before it starts, and answers the search before a first pin; as a manager, asks for both",
  },
  "database-check": {
    help: "reports which mounts hold a database or are local directories, and starts no second server on one",
  },
  "volume-access": {
    help: "runs backup and restore jobs; as a manager, places them on the node that has the data",
    taskObstacle: labelObstacle("volume-access"),
  },
  "one-off": {
    help: "runs the commands of `skein compose run`; as a manager, removes them afterwards",
    taskObstacle: (task) => (isOneOff(task.serviceAnnotations) ? "skein compose run not supported" : undefined),
  },
  "port-wait": {
    help: "reports on which of its successor's ports a task does not listen; as a manager, has the successor wait for the others",
  },
  "retained-logs": {
    help: "retains the logs of removed tasks; as a manager, collects them from all such nodes",
  },
  "port-forward": {
    help: "serves the connections of `skein forward`",
  },
  "port-probe": {
    help: "sends and receives the probes that find blocked ports",
  },
  "stack-names": {
    help: "takes the names of a stack once, and not with each task",
  },
  "default-encryption": {
    help: "as a manager, gives new networks the swarm's default encryption, and has joining hosts probe it",
  },
  nat: {
    help: "reaches nodes behind NAT through WireGuard; as a manager, admits them and forwards between them",
  },
  https: {
    help: "runs the HTTPS proxy and the services behind it; as a manager, gets and delivers certificates",
    taskObstacle: ({ networks }) =>
      networks.some(({ network }) => isProxyNetwork(network?.spec?.annotations?.labels))
        ? "HTTPS not supported"
        : undefined,
  },
  "https-routes": {
    help: "runs services whose domains have paths or wildcards; as a manager, also serves redirects, passwords and the addresses of IPv6 clients",
  },
} satisfies Record<string, FeatureDefinition>;

export type FeatureName = keyof typeof featureTable;

/** The features that depend on the host as well as on the version. */
export type ConditionalFeature = {
  [Name in FeatureName]: (typeof featureTable)[Name] extends { condition: string } ? Name : never;
}[FeatureName];

export const knownFeatures: readonly (FeatureDefinition & { readonly name: FeatureName })[] = Object.entries(
  featureTable,
).map(([name, definition]) => ({ name: name as FeatureName, ...definition }));
