/**
 * Decides whether network policy allows a connection. `skein policy check`, `skein trace`, the console and the closing
 * of open connections all use `judge`, and the nftables rules are tested against it. Pure.
 */
import { contains, type Ip } from "../net/address.ts";
import { canonicalName, type PolicyDestination, isPublic, matchesName } from "./destinations.ts";
import { ANY_CALLER, callersMatching, serviceWorkload, type Workload, workloadName } from "./identity.ts";
import {
  formatPorts,
  isDenyNetwork,
  POLICY_DEFAULT_LABEL,
  type Policy,
  type PolicyProtocol,
  type PolicyRule,
  parsePolicy,
  policyOn,
} from "./labels.ts";

type Labels = Readonly<Record<string, string>>;

/** A workload with its rules. */
export interface PolicySubject {
  readonly workload: Workload;
  readonly policy: Policy;
}

export const serviceSubject = (name: string, labels: Labels = {}): PolicySubject => {
  const workload = serviceWorkload(name, labels);
  return { workload, policy: parsePolicy(labels, workload.stack) };
};

/** "other" stands for IP protocols without ports, which only a rule for all ports allows. */
export type PolicyPort =
  { readonly protocol: PolicyProtocol; readonly port: number } | { readonly protocol: "ping" | "other" };

/** A connection over an overlay network, which the callee's `from` labels decide. */
export interface OverlayCall {
  /** Undefined for a caller without identity, such as a container on a Docker node. It matches only `*`. */
  readonly caller: Workload | undefined;
  readonly callee: PolicySubject;
  readonly network: { readonly name: string; readonly labels: Labels };
  readonly port: PolicyPort;
}

/** A connection that leaves the caller's overlay networks, which its `to` labels decide. */
export interface OutsideCall {
  readonly caller: PolicySubject;
  /** If the address is not given, the destination is assumed to be public. */
  readonly address?: Ip | undefined;
  /** The DNS names that the caller resolved to the address. */
  readonly names?: readonly string[] | undefined;
  /** The address belongs to the caller's host. */
  readonly isHost?: boolean | undefined;
  readonly port: PolicyPort;
}

export interface PolicyVerdict {
  /** "audited": the connection passes, but would be refused without `skein.policy.mode=audit`. */
  readonly verdict: "allowed" | "refused" | "audited";
  /** The label that decides; "" if no policy applies. */
  readonly label: string;
  /** Such as "shop_db allows 5432 from api (skein.policy.5432.from)". */
  readonly reason: string;
}

export const judge = (call: OverlayCall | OutsideCall): PolicyVerdict =>
  "callee" in call ? judgeOverlay(call) : judgeOutside(call);

function judgeOverlay({ caller, callee: { workload, policy }, network, port }: OverlayCall): PolicyVerdict {
  const callee = { workload, policy: policyOn(policy, network.labels) };
  const name = workloadName(callee.workload);
  if (callee.policy.from.length > 0) {
    const callers = [ANY_CALLER, ...(caller ? callersMatching(caller) : [])];
    return decide(callee, "from", callee.policy.from, port, (peer) => callers.includes(peer));
  }
  if (!isDenyNetwork(network.labels)) return { verdict: "allowed", label: "", reason: `${name} has no from label` };
  const reason = `${name} has no from label, and network ${network.name} denies by default (${POLICY_DEFAULT_LABEL})`;
  return { verdict: refusal(callee), label: POLICY_DEFAULT_LABEL, reason };
}

function judgeOutside({ caller, address, names = [], isHost, port }: OutsideCall): PolicyVerdict {
  const { workload, policy } = caller;
  if (policy.to.length === 0) {
    return { verdict: "allowed", label: "", reason: `${workloadName(workload)} has no to label` };
  }
  return decide(caller, "to", policy.to, port, (peer) => {
    if (peer.kind === "name") return names.some((name) => matchesName(peer.pattern, canonicalName(name)));
    if (!address) return isAnyName(peer);
    return peer.kind === "subnet" ? contains(peer.subnet, address) : isPublic(address) && !isHost;
  });
}

const isAnyName = (peer: PolicyDestination): boolean =>
  peer.kind === "internet" || (peer.kind === "subnet" && peer.subnet.prefix === 0);

/** Whether a workload's `to` labels let it resolve an outside DNS name. Does not consider audit mode. */
export const mayResolve = ({ to }: Policy, name: string): boolean =>
  to.length === 0 ||
  to.some(({ peers }) =>
    peers.some((peer) => (peer.kind === "name" ? matchesName(peer.pattern, canonicalName(name)) : isAnyName(peer))),
  );

const refusal = ({ policy }: PolicySubject) => (policy.audit ? "audited" : "refused");

/** Whether a rule applies to the port. Every rule applies to ping, so a peer that may use any port may also ping. */
function covers({ ports }: PolicyRule<unknown>, to: PolicyPort): boolean {
  if (!ports || to.protocol === "ping") return true;
  return "port" in to && to.protocol === ports.protocol && to.port >= ports.first && to.port <= ports.last;
}

/**
 * Applies the rules of one direction. A refusal is explained by the narrowest rule for the port, or else by the first
 * rule, which closes the direction.
 */
function decide<Peer>(
  subject: PolicySubject,
  direction: "from" | "to",
  rules: readonly PolicyRule<Peer>[],
  port: PolicyPort,
  matches: (peer: Peer) => boolean,
): PolicyVerdict {
  const name = workloadName(subject.workload);
  const covering = rules.filter((rule) => covers(rule, port));
  const allowing = covering.find(({ peers }) => peers.some(matches));
  const { label = "", ports, text, problem } = allowing ?? covering[0] ?? rules[0] ?? {};
  const verdict = allowing ? "allowed" : refusal(subject);
  if (problem) return { verdict, label, reason: `${name} is closed by a label that is not understood: ${problem}` };
  const allows = `allows ${ports ? formatPorts(ports) : "every port"} ${direction} ${text} (${label})`;
  if (covering.length > 0) return { verdict, label, reason: `${name} ${allows}` };
  return { verdict, label, reason: `${name} has no ${direction} label for ${formatPort(port)}; it ${allows}` };
}

export const formatPort = (to: PolicyPort): string =>
  "port" in to ? formatPorts({ protocol: to.protocol, first: to.port, last: to.port }) : to.protocol;

/** The response of `GET /skein/v1/policy/check`. */
export interface PolicyCheck extends PolicyVerdict {
  /** The caller and the destination by their full names. */
  readonly from: string;
  readonly to: string;
  readonly port: string;
  /**
   * The verdict on each overlay network that the caller and the destination share. The connection passes if any of
   * these networks allows it.
   */
  readonly networks: readonly (PolicyVerdict & { readonly network: string })[];
  /** What the verdict does not show, such as nodes that do not enforce the current labels. */
  readonly warnings: readonly string[];
}
