/**
 * The flow log's data: new connections, summed by caller, callee, port and verdict. Field names are a stable interface.
 * The console's page imports this file, so it must not depend on Node.js.
 */
import { callerOf, callersMatching, type Workload, workloadName } from "./identity.ts";

type PortProtocol = "tcp" | "udp" | "sctp";

export type FlowParty =
  | Workload
  /** An address without a known owner, or the DNS name that the caller had resolved to it. */
  | { readonly kind: "address" | "name"; readonly name: string }
  /** Stands for all parties that were merged because the log reached a size limit. */
  | { readonly kind: "others"; readonly name: "" };

export interface FlowSample {
  readonly caller: FlowParty;
  readonly callee: FlowParty;
  /** The overlay network's name; "" for a connection that leaves the caller's overlays. */
  readonly network: string;
  /** "dns" is the lookup of an outside name; "other" an IP protocol without ports. */
  readonly protocol: PortProtocol | "ping" | "dns" | "other";
  /** 0 if the protocol has no ports, and for the sum of the ports beyond the log's limit. */
  readonly port: number;
  /**
   * "audited": passed only because of audit mode. "dropped": the callee's node did not know the caller yet. "sent": only
   * the caller's node recorded it, and that node does not know the verdict.
   */
  readonly verdict: "allowed" | "audited" | "refused" | "dropped" | "sent";
  /** The label that decided last; "" if none did. */
  readonly label: string;
  /** New connections; for "refused" and "dropped", attempts. */
  readonly count: number;
}

export interface Flow extends FlowSample {
  /** When it was first and last seen, in milliseconds since the epoch. */
  readonly first: number;
  readonly last: number;
}

/** A service whose inbound (`from`) or outside (`to`) connections are recorded. */
export interface Recorded {
  readonly service: string;
  readonly direction: "from" | "to";
}

/** What a node has recorded since its previous batch. */
export interface FlowBatch {
  readonly samples: readonly FlowSample[];
  /** The number of connections that were not recorded because the kernel's sets were full. */
  readonly lost: number;
  readonly recorded: readonly Recorded[];
}

/** The response of `GET /skein/v1/flows`. */
export interface FlowReport {
  /** "node": only this node's records. */
  readonly scope: "swarm" | "node";
  /** The most recently seen first. */
  readonly flows: readonly Flow[];
  /** When each service was recorded, in milliseconds since the epoch. */
  readonly periods: readonly (Recorded & { readonly first: number; readonly last: number })[];
  /** Connections that were counted but not recorded, whatever their service. */
  readonly lost: number;
  /** Why the report may be incomplete: lost records, and nodes that did not contribute. */
  readonly warnings: readonly string[];
}

export const isWorkload = (party: FlowParty): party is Workload =>
  party.kind === "service" || party.kind === "container";

export const partyName = (party: FlowParty): string =>
  isWorkload(party) ? workloadName(party) : party.name || "(others)";

export const hasPorts = (protocol: FlowSample["protocol"]): protocol is PortProtocol =>
  protocol === "tcp" || protocol === "udp" || protocol === "sctp";

export const portName = ({ protocol, port }: FlowSample): string =>
  hasPorts(protocol) ? `${port || "others"}/${protocol}` : protocol;

/** Whether policy refused the flow, or would have without audit mode. */
export const isRefusal = ({ verdict }: FlowSample): boolean =>
  verdict === "refused" || verdict === "audited" || verdict === "dropped";

/** Identifies a flow apart from its verdict. */
export const flowPathKey = (flow: FlowSample): string =>
  [flow.caller.kind, flow.caller.name, flow.callee.kind, flow.callee.name, flow.network, portName(flow)].join(" ");

export const flowId = (flow: FlowSample): string => `${flowPathKey(flow)} ${flow.verdict}`;

/** Adds two records of one flow. */
export const sumFlows = (a: Flow | undefined, b: Flow): Flow =>
  a ? { ...(a.last > b.last ? a : b), count: a.count + b.count, first: Math.min(a.first, b.first) } : b;

/**
 * Whether `ref` refers to this party. `ref` is a party's name, a caller as in labels (`shop/api`, `shop/*`), or a
 * service's name within its stack.
 */
export function isPartyNamed(party: FlowParty, ref: string): boolean {
  if (partyName(party) === ref) return true;
  return party.kind === "service" && (callersMatching(party).includes(ref) || callerOf(party).endsWith(`/${ref}`));
}
