/**
 * What all bridge networks of a host are together: lists that grow with them. A host may have thousands, and most changes are
 * one more: that is added to what was worked out for the others. Pure but for that memory.
 */
import type { NetworkState } from "../state.ts";
import { type BridgePart, bridgePart } from "./bridge.ts";
import { between, type Listed } from "./nft-table.ts";
import type { PlannedAddr, PlannedLink } from "./types.ts";

export interface Bridges {
  readonly networks: readonly NetworkState[];
  readonly names: readonly string[];
  readonly links: readonly PlannedLink[];
  /** The same, with the firewall between the ports of those that keep containers apart. */
  readonly filteredLinks: readonly PlannedLink[];
  readonly addrs: readonly PlannedAddr[];
  /** Some have IPv6. */
  readonly ipv6: boolean;
  /** Those of which something can be reached from elsewhere without translation. */
  readonly entered: readonly BridgePart[];
  /** For nftables: members of sets and rules, and each list as text. */
  readonly sets: Readonly<Record<"bridges" | "internal" | "within", Listed>>;
  readonly masquerade: Listed;
}

const nothing: Listed = { members: [], text: "" };
const none: Bridges = {
  ...{ networks: [], names: [], links: [], filteredLinks: [], addrs: [], ipv6: false, entered: [] },
  sets: { bridges: nothing, internal: nothing, within: nothing },
  masquerade: nothing,
};

const isBridge = ({ spec }: NetworkState): boolean => spec.driver === "bridge" && !spec.configOnly;

/** By the map that a host keeps its networks in. */
const known = new WeakMap<ReadonlyMap<string, NetworkState>, Bridges>();

export function bridgesOf({ networks }: { readonly networks: ReadonlyMap<string, NetworkState> }): Bridges {
  const last = known.get(networks) ?? none;
  const now: NetworkState[] = [];
  for (const network of networks.values()) if (isBridge(network)) now.push(network);
  const same = last.networks.every((network, n) => network === now[n]);
  if (same && now.length === last.networks.length) return last;
  const bridges = same ? extended(last, now.slice(last.networks.length)) : extended(none, now);
  known.set(networks, bridges);
  return bridges;
}

function extended(from: Bridges, more: readonly NetworkState[]): Bridges {
  const parts = more.map(bridgePart);
  const quoted = (some: readonly BridgePart[]) => some.map((part) => part.quoted);
  return {
    networks: from.networks.concat(more),
    names: from.names.concat(parts.map(({ link }) => link.name)),
    links: from.links.concat(parts.map(({ link }) => link)),
    filteredLinks: from.filteredLinks.concat(
      parts.map(({ link, filteredLink, options }) => (options.icc ? link : filteredLink)),
    ),
    addrs: from.addrs.concat(parts.flatMap(({ addrs }) => addrs)),
    ipv6: from.ipv6 || more.some(({ spec }) => spec.enableIPv6),
    entered: from.entered.concat(parts.filter(({ isEntered }) => isEntered)),
    sets: {
      bridges: listed(from.sets.bridges, quoted(parts), between.elements),
      internal: listed(from.sets.internal, quoted(parts.filter(({ internal }) => internal)), between.elements),
      within: listed(
        from.sets.within,
        parts.flatMap(({ within }) => within ?? []),
        between.elements,
      ),
    },
    masquerade: listed(
      from.masquerade,
      parts.flatMap(({ masquerade }) => masquerade),
      between.rules,
    ),
  };
}

/** The text is joined by `+`, which copies nothing. */
function listed({ members, text }: Listed, more: readonly string[], joint: string): Listed {
  if (more.length === 0) return { members, text };
  return { members: members.concat(more), text: (text === "" ? "" : text + joint) + more.join(joint) };
}
