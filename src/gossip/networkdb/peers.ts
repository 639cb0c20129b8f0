/** Tracks cluster and network membership. Pure. Only memberlist adds nodes; networkdb's events refine their state. */
import type { Attachment, NetworkMessage, NodeMessage } from "./messages.ts";

export type PeerStatus = "active" | "failed" | "left";

export interface Peer {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** Network clock time of the latest event about the peer. */
  readonly ltime: bigint;
  readonly status: PeerStatus;
  readonly changedAt: number;
}

interface Attached {
  ltime: bigint;
  leaving: boolean;
  /** When the leave marker may be reaped. */
  reapAt: number;
}

/** A node's leave marker for a network outlives the tombstones of its entries. */
const REAP_NETWORK_MS = 30 * 60 * 1000 + 25_000;
const FORGET_PEER_MS = 24 * 60 * 60 * 1000;
export interface PeerLimits {
  /** Maximum number of network attachments over all nodes, including recently left ones. */
  readonly attachments: number;
  /** Maximum number of failed or departed peers that are remembered. */
  readonly gone: number;
}

export class Peers {
  readonly #self: string;
  readonly #peers = new Map<string, Peer>();
  readonly #attached = new Map<string, Map<string, Attached>>();
  readonly #members = new Map<string, Set<string>>();
  readonly #limits: PeerLimits;
  #attachments = 0;

  constructor(self: string, limits: PeerLimits = { attachments: 200_000, gone: 10_000 }) {
    this.#self = self;
    this.#limits = limits;
  }

  get(name: string): Peer | undefined {
    return this.#peers.get(name);
  }

  withStatus(status: PeerStatus): Peer[] {
    return [...this.#peers.values()].filter((peer) => peer.status === status);
  }

  /**
   * Records a node that memberlist reported as joined. Returns the peers that it replaces: those with the same address
   * and port but another name, which are the same node before a restart.
   */
  joined(name: string, address: string, port: number, now: number): Peer[] {
    const ltime = this.#peers.get(name)?.ltime ?? 0n;
    this.#peers.set(name, { name, address, port, ltime, status: "active", changedAt: now });
    return [...this.#peers.values()].filter(
      (peer) => peer.name !== name && peer.address === address && peer.port === port && peer.status !== "left",
    );
  }

  /**
   * Changes a peer's status. Returns undefined if the peer is unknown or already has it. A peer that left cannot become
   * failed.
   */
  move(name: string, status: PeerStatus, now: number): Peer | undefined {
    const peer = this.#peers.get(name);
    if (!peer || peer.status === status || (peer.status === "left" && status === "failed")) return undefined;
    const moved = { ...peer, status, changedAt: now };
    this.#peers.set(name, moved);
    return moved;
  }

  /** Records a node event's time. Returns true if the event is new and about an active peer. */
  freshNodeEvent(event: NodeMessage): boolean {
    const peer = this.#peers.get(event.node);
    if (!peer || peer.ltime >= event.ltime) return false;
    this.#peers.set(peer.name, { ...peer, ltime: event.ltime });
    return peer.status === "active";
  }

  /** Applies a network event about another node. Returns "unknown" if memberlist has not reported the node yet. */
  networkEvent(event: Omit<NetworkMessage, "kind">, now: number): "fresh" | "stale" | "unknown" | "full" {
    const attached = this.#attached.get(event.node);
    const known = attached?.get(event.networkId);
    if (known && known.ltime >= event.ltime) return "stale";
    if (!known && event.type === "leave") return "stale";
    if (this.#peers.get(event.node)?.status !== "active") return "unknown";
    if (!known && this.#attachments >= this.#limits.attachments) return "full";
    if (event.type === "join") this.attach(event.node, event.networkId, event.ltime);
    else this.detach(event.node, event.networkId, event.ltime, now);
    return "fresh";
  }

  attach(name: string, networkId: string, ltime: bigint): void {
    const attached = this.#attached.get(name) ?? new Map<string, Attached>();
    this.#attached.set(name, attached);
    if (!attached.has(networkId)) this.#attachments++;
    attached.set(networkId, { ltime, leaving: false, reapAt: 0 });
    const members = this.#members.get(networkId) ?? new Set<string>();
    this.#members.set(networkId, members.add(name));
  }

  /** Marks the node as having left the network. */
  detach(name: string, networkId: string, ltime: bigint, now: number): void {
    this.#attached.get(name)?.set(networkId, { ltime, leaving: true, reapAt: now + REAP_NETWORK_MS });
    this.#dropMember(networkId, name);
  }

  /** Forgets all attachments of a node that is gone. */
  detachAll(name: string): void {
    this.#attachments -= this.#attached.get(name)?.size ?? 0;
    for (const networkId of this.#attached.get(name)?.keys() ?? []) this.#dropMember(networkId, name);
    this.#attached.delete(name);
  }

  isMember(name: string, networkId: string): boolean {
    return this.#members.get(networkId)?.has(name) ?? false;
  }

  /** Returns the names of the nodes in a network, including the local node. */
  members(networkId: string): string[] {
    return [...(this.#members.get(networkId) ?? [])];
  }

  others(networkId: string): string[] {
    return this.members(networkId).filter((name) => name !== this.#self);
  }

  /** Networks that a node is in. */
  networks(name: string): string[] {
    return [...(this.#attached.get(name) ?? [])].filter(([, { leaving }]) => !leaving).map(([id]) => id);
  }

  /** Returns the networks that the local node shares with this peer. */
  common(name: string): string[] {
    return this.networks(this.#self).filter((networkId) => this.isMember(name, networkId));
  }

  /** Returns the Lamport time of the latest event about a node's membership of a network. */
  attachmentTime(name: string, networkId: string): bigint | undefined {
    return this.#attached.get(name)?.get(networkId)?.ltime;
  }

  /** Gives the local attachments a new Lamport time, to override stale copies on peers. */
  renew(ltime: bigint): void {
    for (const attached of this.#attached.get(this.#self)?.values() ?? []) attached.ltime = ltime;
  }

  attachments(): Attachment[] {
    return [...this.#attached].flatMap(([node, networks]) =>
      [...networks].map(([networkId, { ltime, leaving }]) => ({ node, networkId, ltime, leaving })),
    );
  }

  /** Returns the current and recently left attachments of a network. */
  attachmentsTo(networkId: string): Attachment[] {
    return [...this.#attached].flatMap(([node, networks]) => {
      const known = networks.get(networkId);
      return known ? [{ node, networkId, ltime: known.ltime, leaving: known.leaving }] : [];
    });
  }

  /**
   * Reaps old leave markers and peers that have been gone for a day. Returns the local networks whose marker was
   * reaped.
   */
  reap(now: number): string[] {
    const own: string[] = [];
    for (const [name, networks] of this.#attached) {
      for (const [networkId, { leaving, reapAt }] of networks) {
        if (!leaving || reapAt > now) continue;
        networks.delete(networkId);
        this.#attachments--;
        if (name === this.#self) own.push(networkId);
      }
    }
    const gone = [...this.#peers.values()].filter((peer) => peer.status !== "active");
    gone.sort((a, b) => b.changedAt - a.changedAt);
    for (const [index, peer] of gone.entries()) {
      if (index >= this.#limits.gone || now - peer.changedAt > FORGET_PEER_MS) this.#peers.delete(peer.name);
    }
    return own;
  }

  #dropMember(networkId: string, name: string): void {
    const members = this.#members.get(networkId);
    members?.delete(name);
    if (members?.size === 0) this.#members.delete(networkId);
  }
}
