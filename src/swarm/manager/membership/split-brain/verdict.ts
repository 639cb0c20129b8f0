/**
 * Decides what a manager does about another one that may be running a second swarm with the same identity. This module
 * is pure.
 */

/** The state of a store at one moment. */
export interface StateSummary {
  readonly revision: bigint;
  /** A hash of what users have configured (`summary.ts`). */
  readonly digest: string;
}

/** See `PeerReport` in `nodes.proto`. */
export interface SplitReport {
  readonly hasQuorum: boolean;
  readonly listsPeer: boolean;
  readonly fork?: StateSummary | undefined;
  readonly warns: boolean;
}

export interface SplitEvidence {
  readonly report: SplitReport;
  /** In this manager's swarm the peer is a manager, was removed by this one's `--force-new-cluster`, or is neither. */
  readonly peer: "member" | "forcedOut" | "other";
  /** The peer responded at the address that this manager has for it. A copy of its disk can call from anywhere. */
  readonly isAtKnownAddress: boolean;
  /** A host with the peer's identity takes part in this manager's quorum. */
  readonly takesPart: boolean;
  readonly hasQuorum: boolean;
  /** This manager has a leader, or a third one has a quorum and lists it. */
  readonly isListedByQuorum: boolean;
  /** Undefined if this manager cannot read its store. */
  readonly state: StateSummary | undefined;
}

export type SplitWarning = "forcedOutRuns" | "unrelated" | "otherAddress" | "unreadable" | "diverged";
export type SplitVerdict = "none" | "stepDown" | SplitWarning;

export function judgeSplit(evidence: SplitEvidence): SplitVerdict {
  const { hasQuorum, isAtKnownAddress, peer, report, state } = evidence;
  const { fork } = report;
  if (peer === "forcedOut") return report.hasQuorum || report.warns ? "forcedOutRuns" : "none";
  if (peer === "other") return report.hasQuorum && report.warns && report.listsPeer && !fork ? "unrelated" : "none";
  if (evidence.takesPart || report.listsPeer || !report.hasQuorum) return "none";
  // The peer did not force a new cluster. If this manager has no quorum, it was simply demoted while it was down.
  if (!fork) return hasQuorum && isAtKnownAddress ? "unrelated" : "none";
  if (!isAtKnownAddress) return "otherAddress";
  // This manager only lags behind a quorum that includes it, so its list of members may be out of date.
  if (!hasQuorum && evidence.isListedByQuorum) return "none";
  if (!state) return "unreadable";
  // A quorum has every committed change, so only a manager without one can be behind the fork.
  const isBehind = !hasQuorum && state.revision <= fork.revision;
  return isBehind || state.digest === fork.digest ? "stepDown" : "diverged";
}
