/** Condenses failures between pairs of nodes, so that one firewall gives one finding and not one per peer. Pure. */
import { shown } from "../../base/text.ts";
import type { FindingSubject } from "./findings.ts";

/** `isDirected` is false if only a round trip is known to fail. */
export interface BrokenLink {
  readonly from: FindingSubject;
  readonly to: FindingSubject;
  readonly isDirected: boolean;
}

export interface LinkGroup {
  /** The node that these links have in common. */
  readonly center: FindingSubject;
  readonly others: readonly FindingSubject[];
  /** The direction in which traffic fails, as seen from `center`. */
  readonly direction: "inbound" | "outbound" | "both" | "unknown";
}

const keyOf = ({ about, name }: FindingSubject): string => about || name;

interface Peer {
  readonly subject: FindingSubject;
  inbound: boolean;
  outbound: boolean;
}

const directionOf = ({ inbound, outbound }: Peer): LinkGroup["direction"] => {
  if (inbound) return outbound ? "both" : "inbound";
  return outbound ? "outbound" : "unknown";
};

/**
 * Groups broken links around the nodes that are most likely at fault, so that each link is in one group. The node with
 * the most broken links is taken first. In a tie, a node whose inbound traffic fails is preferred.
 */
export function groupLinks(links: readonly BrokenLink[]): LinkGroup[] {
  const nodes = new Map<string, { center: FindingSubject; peers: Map<string, Peer> }>();
  const peerOf = (center: FindingSubject, subject: FindingSubject): Peer => {
    const node = nodes.get(keyOf(center)) ?? { center, peers: new Map<string, Peer>() };
    const peer = node.peers.get(keyOf(subject)) ?? { subject, inbound: false, outbound: false };
    nodes.set(keyOf(center), node);
    node.peers.set(keyOf(subject), peer);
    return peer;
  };
  for (const { from, to, isDirected } of links) {
    peerOf(from, to).outbound ||= isDirected;
    peerOf(to, from).inbound ||= isDirected;
  }
  const byName = (a: FindingSubject, b: FindingSubject) => (a.name < b.name ? -1 : 1);
  const weight = (peers: Map<string, Peer>) =>
    2 * peers.size + Number([...peers.values()].some((peer) => peer.inbound));
  const ranked = [...nodes.values()]
    .map((node) => ({ ...node, weight: weight(node.peers) }))
    .sort((a, b) => b.weight - a.weight || byName(a.center, b.center));
  const done = new Set<string>();
  return ranked.flatMap(({ center, peers }) => {
    done.add(keyOf(center));
    const left = [...peers.values()].filter(({ subject }) => !done.has(keyOf(subject)));
    return [...Map.groupBy(left, directionOf)].map(([direction, group]) => ({
      center,
      others: group.map(({ subject }) => subject).sort(byName),
      direction,
    }));
  });
}

/** Describes a group's nodes for a message, such as "from a, b to c" or "between c and a, b". */
export function endsOf({ center, others, direction }: LinkGroup): string {
  const names = shown(others.map(({ name }) => name));
  if (direction === "inbound") return `from ${names} to ${center.name}`;
  return direction === "outbound" ? `from ${center.name} to ${names}` : `between ${center.name} and ${names}`;
}
