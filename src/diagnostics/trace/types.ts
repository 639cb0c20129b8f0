/** The JSON of `skein trace`. Field names are a stable interface. */
import type { PolicyCheck } from "../../base/policy/verdict.ts";
import type { PolicyQuery } from "../../swarm/policy/check.ts";
import type { ControlApi } from "../../swarm/types.ts";

export interface Tracer {
  /** Sends probes and diagnoses the path. Throws for malformed arguments and an unknown source. */
  trace(from: string, to: string, signal: AbortSignal): Promise<Trace>;
  /** Checks whether policy allows a connection, resolving the destination as its source would. On managers only. */
  check(swarm: ControlApi, query: PolicyQuery, signal: AbortSignal): Promise<PolicyCheck>;
  /** Performs one step of a manager's trace on this host. */
  serve(step: string, request: unknown, signal: AbortSignal): Promise<unknown>;
}

export type TraceCause =
  | "host-firewall"
  | "network-firewall"
  | "one-way"
  | "mtu"
  | "not-listening"
  | "wrong-port"
  | "wrong-address"
  | "wrong-target-port"
  | "not-published"
  | "other-network"
  | "unknown-name"
  | "unknown-address"
  | "dns"
  | "no-task"
  | "no-route"
  | "route"
  | "translation"
  | "host-down"
  | "container-filter"
  | "backlog"
  | "encryption-keys"
  | "esp-blocked"
  | "conntrack-full"
  | "subnet-collision"
  | "unknown-sender"
  | "overlay-state"
  | "policy"
  | "checksum"
  | "rp-filter"
  | "forwarding"
  | "packet-loss"
  | "ambiguous-name"
  | "container-state"
  | "ports-exhausted"
  | "lost"
  | "refused"
  | "no-reply"
  | "not-probed";

export interface TraceVerdict {
  /** "ok": a reply was received. "unknown": the path could not be probed. */
  readonly status: "ok" | "broken" | "unknown";
  /** "" if the status is "ok". */
  readonly cause: TraceCause | "";
  /** The cause and the remedy. Commands are in backquotes. */
  readonly sentence: string;
}

export interface TraceStep {
  /** The name of a container or host. */
  readonly where: string;
  readonly what: string;
  readonly ok: boolean;
}

/** The path to one task of a service, or to one address of a name. */
export interface TraceWay {
  readonly address: string;
  /** The container and its host, if known: "db.1 on worker-1". Otherwise the address. */
  readonly target: string;
  /** The branch's share of new connections, from 0 to 1. */
  readonly share: number;
  readonly steps: readonly TraceStep[];
  /** A probe was seen to make the round trip. */
  readonly reaches: boolean;
  readonly verdict: TraceVerdict;
}

export interface Trace {
  readonly from: string;
  readonly to: string;
  /** The steps before the path branches. */
  readonly steps: readonly TraceStep[];
  /** The branches of the path. Empty if the trace ended before a probe was sent. */
  readonly ways: readonly TraceWay[];
  /** What was not observed or not probed, and why a program could get another result. */
  readonly notes: readonly string[];
  readonly verdict: TraceVerdict;
}

/** The cause and remedy of a broken path, as one sentence. It may start with a name, whose case is kept. */
export const broken = (cause: TraceCause, problem: string, remedy: string): TraceVerdict => ({
  status: "broken",
  cause,
  sentence: `${problem}; ${remedy}.`,
});

export const notProbed = (problem: string, remedy: string): TraceVerdict => ({
  ...broken("not-probed", problem, remedy),
  status: "unknown",
});
