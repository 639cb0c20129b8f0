/** How two hosts with one node identity are reported, by the managers and by the refused host. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";

const PREFIX = "duplicate node identity: ";

export const duplicateText = (nodeId: string, holderHost: string, refusedHost: string): string =>
  `${PREFIX}node ${nodeId} is running at ${holderHost}, so the host at ${refusedHost} with the same certificate is refused`;

export const isDuplicateText = (text: string): boolean => text.startsWith(PREFIX);

/** For `docker info` on managers. The leader keeps the text in the node's status message. */
export const duplicateWarnings = (nodes: readonly Node[]): string[] =>
  nodes.flatMap(({ status }) => (status && isDuplicateText(status.message) ? [status.message] : []));
