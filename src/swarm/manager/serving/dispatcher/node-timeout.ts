/**
 * How long a node may miss heartbeats before it is marked as down. This module is pure.
 *
 * A node fails over faster than with Docker only when everything points at a dead host. Any sign of life, and any doubt
 * about this manager's own view, gives it Docker's timeout: a host that is starved of CPU or disk still runs its
 * containers.
 */
import type { TcpProbeResult } from "../../../../base/net/tcp-probe.ts";

/** Docker's default: three periods of 5 s. */
const DOCKER_TIMEOUT_MS = 15_000;
/** After a change of leader a node needs this many more periods to find the new one. */
const DISCOVERY_PERIODS = 3;

export interface NodeEvidence {
  readonly periodMs: number;
  /** The node has not registered with this leader yet. */
  readonly isUnregistered: boolean;
  /** Whether gossip suspects the host; undefined if gossip does not know it. */
  readonly isSuspected: boolean | undefined;
  /** The result of the latest TCP probe of the host. */
  readonly probe: TcpProbeResult | undefined;
  /** Several of its recent heartbeats were late. */
  readonly isOverloaded: boolean;
  /** Since the last heartbeat, this manager has stalled or may have been cut off. */
  readonly isOwnViewUnreliable: boolean;
}

const periods = (count: number, { periodMs, isUnregistered }: NodeEvidence) =>
  periodMs * (count + (isUnregistered ? DISCOVERY_PERIODS : 0));
const dockerTimeout = (evidence: NodeEvidence) => Math.max(periods(3, evidence), DOCKER_TIMEOUT_MS);
const isHostUp = ({ probe }: NodeEvidence) => probe === "accepted" || probe === "refused";

type Rule = readonly [applies: (evidence: NodeEvidence) => boolean, timeoutMs: (evidence: NodeEvidence) => number];

/** The first rule that applies gives the timeout. */
const rules: readonly Rule[] = [
  // Docker doubles its timeout after an election, too. A single-threaded daemon stalls for longer than dockerd under
  // the same load.
  [
    (evidence) => isHostUp(evidence) && (evidence.isUnregistered || evidence.isOverloaded),
    (evidence) => Math.max(dockerTimeout(evidence), 2 * DOCKER_TIMEOUT_MS),
  ],
  [isHostUp, dockerTimeout],
  [({ isOwnViewUnreliable }) => isOwnViewUnreliable, dockerTimeout],
  [({ isOverloaded }) => isOverloaded, dockerTimeout],
  [({ isSuspected }) => isSuspected === false, dockerTimeout],
  [({ isSuspected }) => isSuspected === true, (evidence) => periods(2, evidence)],
  [({ isUnregistered }) => isUnregistered, dockerTimeout],
];

export function nodeTimeoutMs(evidence: NodeEvidence): number {
  const [, timeoutMs] = rules.find(([applies]) => applies(evidence)) ?? [];
  return timeoutMs?.(evidence) ?? periods(3, evidence);
}

/** The lower bound of `nodeTimeoutMs`, whatever evidence is collected later. */
export const shortestTimeoutMs = (evidence: NodeEvidence): number => periods(2, evidence);

/** Docker varies each of its three heartbeat periods by up to 500 ms. */
const DOCKER_JITTER_MS = 1_500;

/** How much longer Docker might wait for a node that has been silent for this long. */
export function returnWindowMs(evidence: Pick<NodeEvidence, "periodMs" | "isUnregistered">, silentMs: number): number {
  const timeoutMs = Math.max(3 * evidence.periodMs, DOCKER_TIMEOUT_MS) * (evidence.isUnregistered ? 2 : 1);
  return silentMs < timeoutMs ? Math.round(timeoutMs + DOCKER_JITTER_MS - silentMs) : 0;
}
