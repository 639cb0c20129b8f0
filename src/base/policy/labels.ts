/** Parses the `skein.policy.*` labels of services and networks. docs/policy.md describes them. */
import { domainLabels, EARLIER_PORTS_LABEL, HTTPS_PROXY, isProxyNetwork } from "../net/https-labels.ts";
import { type PolicyDestination, parseDestination } from "./destinations.ts";
import { callersOf } from "./identity.ts";
import { type Labels, syntaxOf } from "../labels/values.ts";

export const POLICY_PREFIX = "skein.policy.";
export const POLICY_MODE_LABEL = "skein.policy.mode";
/** This label is set on networks, not on services. */
export const POLICY_DEFAULT_LABEL = "skein.policy.default";

export type PolicyProtocol = "tcp" | "udp" | "sctp";

export interface PolicyPorts {
  readonly protocol: PolicyProtocol;
  readonly first: number;
  readonly last: number;
}

export interface PolicyRule<Peer> {
  readonly label: string;
  /** Undefined for all ports and protocols. */
  readonly ports: PolicyPorts | undefined;
  /** Empty for `none`. */
  readonly peers: readonly Peer[];
  /** The peers as the label lists them. */
  readonly text: string;
  /** Set if the label is invalid. Such a rule allows nothing, but still closes its direction. */
  readonly problem?: string;
}

/** A direction without rules is open. Rules are sorted with the narrowest ports first. */
export interface Policy {
  /** The peers are absolute callers (`identity.ts`). */
  readonly from: readonly PolicyRule<string>[];
  readonly to: readonly PolicyRule<PolicyDestination>[];
  /** In audit mode, connections that the rules would refuse are recorded and pass. */
  readonly audit: boolean;
  /** What the service's domains allow on the HTTPS proxy's network. Absent if it has none. */
  readonly proxied?: readonly PolicyRule<string>[];
}

/** The policy on one network. On the HTTPS proxy's, `from` labels and audit mode do not apply: only domains open a port. */
export const policyOn = (policy: Policy, networkLabels: Labels): Policy =>
  isProxyNetwork(networkLabels) ? { from: policy.proxied ?? [], to: policy.to, audit: false } : policy;

export const noPolicy: Policy = { from: [], to: [], audit: false };

/** Parses `5432`, `53/udp` or `8000-8100`. */
export function parsePorts(text: string): PolicyPorts | undefined {
  const [, first, last = first, protocol = "tcp"] = /^([1-9]\d*)(?:-([1-9]\d*))?(?:\/([a-z]+))?$/.exec(text) ?? [];
  if (protocol !== "tcp" && protocol !== "udp" && protocol !== "sctp") return undefined;
  const ports = { protocol, first: Number(first), last: Number(last) } as const;
  return ports.first <= ports.last && ports.last <= 65_535 ? ports : undefined;
}

export const formatPorts = ({ protocol, first, last }: PolicyPorts): string =>
  `${first}${last === first ? "" : `-${last}`}${protocol === "tcp" ? "" : `/${protocol}`}`;

export const isPolicyLabel = (label: string): boolean => label.toLowerCase().startsWith(POLICY_PREFIX);

export const isDenyNetwork = (labels: Labels = {}): boolean => (labels[POLICY_DEFAULT_LABEL] ?? "allow") !== "allow";

const MAX_PEERS = 1_000;

const invalidRule = (label: string, problem: string): PolicyRule<never> => ({
  label,
  problem,
  ports: undefined,
  peers: [],
  text: "none",
});

export const wordsOf = (value: string): string[] => [...new Set(value.split(/[\s,]+/).filter((word) => word !== ""))];

function parseRule<Peer>(
  label: string,
  value: string,
  direction: "from" | "to",
  parsePeer: (text: string) => Peer | Peer[] | undefined,
): PolicyRule<Peer> {
  const hasPorts = label !== POLICY_PREFIX + direction;
  const ports = hasPorts ? parsePorts(label.slice(POLICY_PREFIX.length, -direction.length - 1)) : undefined;
  if (hasPorts && !ports) {
    return invalidRule(label, `invalid port in label ${label}: must be like 5432, 53/udp or 8000-8100`);
  }
  const words = wordsOf(value);
  const text = words.join(", ");
  if (text === "none") return { label, ports, peers: [], text };
  if (words.length > MAX_PEERS) return invalidRule(label, `label ${label} lists more than ${MAX_PEERS} entries`);
  const peers: Peer[] = [];
  for (const word of words.length > 0 ? words : [""]) {
    const peer = word === "none" ? undefined : parsePeer(word);
    if (peer === undefined) {
      const problem = `invalid value of label ${label}: '${word}': must be ${syntaxOf(direction === "from" ? "callers" : "destinations")}`;
      return invalidRule(label, problem);
    }
    peers.push(...(Array.isArray(peer) ? peer : [peer]));
  }
  return { label, ports, peers, text };
}

const width = ({ ports }: PolicyRule<unknown>): number => (ports ? ports.last - ports.first : 65_536);
const narrowestFirst = (a: PolicyRule<unknown>, b: PolicyRule<unknown>): number =>
  width(a) - width(b) || (a.label < b.label ? -1 : 1);

/** `stack` is the service's stack, or "". A label that is not understood closes the service in both directions. */
export function parsePolicy(labels: Labels, stack: string): Policy {
  const from: PolicyRule<string>[] = [];
  const to: PolicyRule<PolicyDestination>[] = [];
  for (const [label, value] of Object.entries(labels)) {
    if (!isPolicyLabel(label) || (label === POLICY_MODE_LABEL && (value === "enforce" || value === "audit"))) continue;
    const direction = /^skein\.policy\.(?:.*\.)?(from|to)$/.exec(label)?.[1];
    if (direction === "from") from.push(parseRule(label, value, "from", (text) => callersOf(text, stack)));
    else if (direction === "to") to.push(parseRule(label, value, "to", parseDestination));
    else for (const rules of [from, to]) rules.push(invalidRule(label, `invalid label ${label}`));
  }
  const earlier = (labels[EARLIER_PORTS_LABEL]?.split(",").map(Number) ?? [])
    .filter((port) => Number.isInteger(port) && port > 0 && port <= 65_535)
    .map((port) => ({ label: EARLIER_PORTS_LABEL, port }));
  const proxied = [...domainLabels(labels), ...earlier].map(({ label, port }) => ({
    label,
    ports: { protocol: "tcp", first: port, last: port } as const,
    peers: [`/${HTTPS_PROXY}`],
    text: HTTPS_PROXY,
  }));
  return {
    from: from.sort(narrowestFirst),
    to: to.sort(narrowestFirst),
    audit: labels[POLICY_MODE_LABEL] === "audit",
    ...(proxied.length > 0 && { proxied }),
  };
}

/** The directions that labels restricted `before` a change, and no longer do. Audit mode restricts nothing. */
export function liftedDirections(before: Labels = {}, after: Labels = {}): ("from" | "to")[] {
  const old = parsePolicy(before, "");
  const now = parsePolicy(after, "");
  const restricts = (policy: Policy, direction: "from" | "to") => !policy.audit && policy[direction].length > 0;
  return (["from", "to"] as const).filter((direction) => restricts(old, direction) && !restricts(now, direction));
}
