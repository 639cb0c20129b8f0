/** The timing and size parameters of memberlist, with Docker's values and Skein's. */

/** Times in milliseconds. */
export interface MemberlistConfig {
  readonly streamTimeoutMs: number;
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  /** Number of nodes probed concurrently. */
  readonly probeTargets: number;
  readonly indirectChecks: number;
  readonly retransmitMult: number;
  /** The unit of suspicion timeouts. HashiCorp's memberlist uses its probe interval. */
  readonly suspicionUnitMs: number;
  readonly suspicionMult: number;
  readonly suspicionMaxMult: number;
  readonly awarenessMax: number;
  readonly pushPullIntervalMs: number;
  readonly gossipIntervalMs: number;
  readonly gossipNodes: number;
  /** Number of nodes that receive a new local update immediately, ahead of the regular gossip rounds. */
  readonly eagerNodes: number;
  /** How long dead nodes still receive gossip before they are forgotten. */
  readonly gossipToDeadMs: number;
  /** Maximum packet size including encryption overhead. It fits in an Ethernet frame. */
  readonly packetBytes: number;
  readonly leaveTimeoutMs: number;
  readonly maxStreams: number;
  readonly maxMembers: number;
  /** Lowest, highest and current version of memberlist's protocol, then of the delegate's. */
  readonly vsn: Uint8Array;
}

/** memberlist's LAN configuration as Docker's networkdb sets it. */
export const dockerConfig: MemberlistConfig = {
  streamTimeoutMs: 10_000,
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  probeTargets: 1,
  indirectChecks: 3,
  retransmitMult: 4,
  suspicionUnitMs: 1_000,
  suspicionMult: 4,
  suspicionMaxMult: 6,
  awarenessMax: 8,
  pushPullIntervalMs: 30_000,
  gossipIntervalMs: 200,
  gossipNodes: 3,
  eagerNodes: 0,
  gossipToDeadMs: 30_000,
  packetBytes: 1400,
  leaveTimeoutMs: 1_000,
  maxStreams: 128,
  maxMembers: 10_000,
  vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
};

/**
 * Skein's configuration. An unresponsive node is suspected within 1.5 seconds (Docker: up to 3), because tasks on
 * lost hosts must get no new connections. It has as long as with Docker to refute the suspicion, which restores its
 * tasks. Updates are sent immediately instead of with the next gossip round.
 */
export const skeinConfig: MemberlistConfig = {
  ...dockerConfig,
  probeIntervalMs: 700,
  probeTimeoutMs: 350,
  probeTargets: 3,
  eagerNodes: 128,
};

/** Scales the push/pull interval with the cluster size: one step per doubling above 32 nodes. */
export function pushPullInterval(baseMs: number, nodes: number): number {
  if (nodes <= 32) return baseMs;
  return baseMs * (Math.ceil(Math.log2(nodes) - Math.log2(32)) + 1);
}
