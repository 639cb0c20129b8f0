/** The JSON of `GET /skein/v1/doctor` and `skein doctor --json`. Field names are a stable interface. */
import type { CheckName, Finding } from "../health/types.ts";

export interface DoctorReport {
  /**
   * `swarm`: a manager with quorum checked all nodes. Otherwise only this host was checked, and the scope is `node` in
   * a swarm and `host` outside one.
   */
  readonly scope: "swarm" | "node" | "host";
  /** The host that made the report. */
  readonly host: string;
  /** Milliseconds since the epoch. */
  readonly at: number;
  readonly checks: readonly CheckResult[];
  /** Errors first, except that a cause precedes the findings that follow from it. */
  readonly findings: readonly Finding[];
  /** What could not be checked, and why: a node that runs Docker, for example. These are not findings. */
  readonly notes: readonly string[];
}

export interface CheckResult {
  readonly check: CheckName;
  readonly title: string;
  /** The level of its worst finding; `skipped` if there was nothing to observe. */
  readonly status: "ok" | "warn" | "bad" | "skipped";
  /** What was observed, such as "6 paths". */
  readonly detail: string;
}

/** What one check returns. */
export interface CheckOutcome {
  readonly findings: readonly Finding[];
  /** A summary of what the check observed. If it is "", `skipped` gives the reason. */
  readonly observed: string;
  readonly skipped?: string;
  readonly notes?: readonly string[];
  /** The check has not passed, even if another check lists the finding. */
  readonly isImpaired?: boolean;
}
