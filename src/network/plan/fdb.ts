/**
 * FDB and neighbour entries of an overlay network's switch: which host each container elsewhere is on, and which MAC it
 * has, from the peer records of gossip. `reconcile/` writes them into the kernel, by `kernel/rtnl/fdb.ts` and `neighs.ts`.
 */
import { contains, parseCidr } from "../../base/net/address.ts";
import { toIpv6 } from "../../base/net/dual-stack.ts";
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import { memoizeLast, memoize } from "../../base/collections/memo.ts";
import { type OverlayOptions, type OverlaySpec, parseOverlay } from "../drivers/overlay.ts";
import type { NamespacePlan, PlannedFdb, PlannedNeigh } from "./types.ts";

/** Where an endpoint of another host is, from its PeerRecord. */
export interface RemotePeer {
  readonly endpointId: string;
  /** Plain address. */
  readonly address: string;
  readonly prefix: number;
  readonly mac: string;
  /** The other host's data path address. */
  readonly vtep: string;
  /** Of an entry node of the routing mesh: the MAC of its host's own leg in the network. */
  readonly leg?: string;
}

export type TunnelEntries = Pick<NamespacePlan, "fdb" | "neighs">;

/** How this host reaches the others on a network. */
export interface TunnelEnds {
  /** This host's end of the tunnels; undefined while it is in no swarm. */
  readonly own: string | undefined;
  /** Where the ends are not the hosts' data path addresses: the others' by those. A host without one is not reached. */
  readonly ends?: ReadonlyMap<string, string> | undefined;
}

export const endOf = ({ vtep }: RemotePeer, { ends }: Pick<TunnelEnds, "ends">): string | undefined =>
  ends ? ends.get(vtep) : vtep;

/**
 * Entries of the forwarding table (which host a MAC is behind) and of the neighbour table (which MAC an address has). Each is the same
 * object for as long as its record is, and so are the lists.
 */
export function routeToPeers(
  spec: OverlaySpec,
  remote: readonly RemotePeer[],
  { own, ends }: TunnelEnds,
): TunnelEntries {
  return own === undefined ? { fdb: [], neighs: [] } : peersOf(spec, own, ends).entriesOf(remote);
}

const peersOf = memoizeLast(
  (spec: OverlaySpec, own: string, ends: TunnelEnds["ends"]) => new Peers(parseOverlay(spec), { own, ends }),
);

/** Works out anew only what a record that came or went has a say in. */
class Peers {
  readonly #options: OverlayOptions;
  readonly #way: TunnelEnds;
  /** Of the records that can be programmed, by what they claim. */
  readonly #claims = new IncrementalIndex<RemotePeer>((peer) => this.#claimsOf(peer));
  readonly #planned = new Map<RemotePeer, TunnelEntries>();
  readonly #fdb = new Set<PlannedFdb>();
  readonly #neighs = new Set<PlannedNeigh>();
  #entries: TunnelEntries = { fdb: [], neighs: [] };

  constructor(options: OverlayOptions, way: TunnelEnds) {
    this.#options = options;
    this.#way = way;
  }

  entriesOf(remote: readonly RemotePeer[]): TunnelEntries {
    const { gone, came } = this.#claims.follow(remote);
    if (gone.length + came.length === 0) return this.#entries;
    const changed = [...gone, ...came];
    // Who gains or loses an address by it does so with a MAC, which a third may claim.
    const atAddress = [...changed, ...changed.flatMap(({ address }) => this.#claims.get(address) ?? [])];
    for (const peer of new Set([...atAddress, ...atAddress.flatMap((peer) => this.#withMacOf(peer))])) {
      if (this.#counts(peer)) this.#plan(peer);
      else this.#drop(peer);
    }
    this.#entries = { fdb: [...this.#fdb], neighs: [...this.#neighs] };
    return this.#entries;
  }

  /** Undefined for a record that cannot be programmed: of this host, outside of the subnets, or with another mask. */
  readonly #placeOf = memoize((peer: RemotePeer): { index: number; dst: string } | undefined => {
    const dst = endOf(peer, this.#way);
    const index = subnetIndex(this.#options, peer.address);
    const fits = this.#options.subnets[index]?.subnet.prefix === peer.prefix;
    return fits && dst !== undefined && dst !== this.#way.own ? { index, dst } : undefined;
  });

  /** Its address, and its MAC in its subnet. */
  #claimsOf(peer: RemotePeer): [address: string, mac: string] | [] {
    const place = this.#placeOf(peer);
    return place ? [peer.address, place.index === 0 ? peer.mac : `${place.index} ${peer.mac}`] : [];
  }

  #withMacOf(peer: RemotePeer): readonly RemotePeer[] {
    const [, mac = ""] = this.#claimsOf(peer);
    return this.#claims.get(mac) ?? [];
  }

  /** Where two claim one address, or one MAC, the later word counts: the earlier one is a leftover that its owner has not withdrawn. */
  #counts(peer: RemotePeer): boolean {
    return this.#withMacOf(peer).findLast((one) => this.#claims.get(one.address)?.at(-1) === one) === peer;
  }

  #plan(peer: RemotePeer): void {
    const place = this.#planned.has(peer) ? undefined : this.#placeOf(peer);
    if (!place) return;
    const { index, dst } = place;
    const { dual } = this.#options;
    const { address, mac, leg } = peer;
    const link = `vxlan${index}`;
    const twin = index === 0 && dual ? toIpv6(dual, address) : undefined;
    const fdb = (leg === undefined ? [mac] : [mac, leg]).map((mac) => ({ link, mac, dst }));
    const neighs = (twin === undefined ? [address] : [address, twin]).map((address) => ({ link, address, mac }));
    this.#planned.set(peer, { fdb, neighs });
    for (const entry of fdb) this.#fdb.add(entry);
    for (const entry of neighs) this.#neighs.add(entry);
  }

  #drop(peer: RemotePeer): void {
    const { fdb = [], neighs = [] } = this.#planned.get(peer) ?? {};
    this.#planned.delete(peer);
    for (const entry of fdb) this.#fdb.delete(entry);
    for (const entry of neighs) this.#neighs.delete(entry);
  }
}

/** Which of the network's subnets an address (plain or CIDR) lies in; -1 for none. */
export function subnetIndex(options: OverlayOptions, address: string): number {
  const ip = parseCidr(address.includes("/") ? address : `${address}/32`)?.ip;
  return ip ? options.subnets.findIndex(({ subnet }) => contains(subnet, ip)) : -1;
}
