/** Optional access to the swarm's control API, for code that also works without it. */
import type { ControlApi, SwarmNode } from "./types.ts";

/** Returns the control API if this node is a manager and it is currently available. */
export function controlIfAny(node: SwarmNode | undefined): ControlApi | undefined {
  const local = node?.local();
  if (!node || local?.state !== "active" || !local.isManager) return undefined;
  try {
    return node.control();
  } catch {
    // The node was just promoted and has no store yet, or there is no quorum.
    return undefined;
  }
}
