/**
 * Applies memberlist's events (a node joins, fails, leaves, returns or replaces another) to the tables: it drops
 * entries, schedules syncs and repeats local announcements.
 */
import { sample } from "../memberlist/shuffle.ts";
import type { KnownMember } from "../memberlist/state.ts";
import type { NodeEvent } from "../types.ts";
import type { Announcer } from "./announcer.ts";
import type { NetworkDbCore } from "./core.ts";
import type { PeerStatus } from "./peers.ts";

const MAX_RECONNECTS = 4;

export class NodeEventHandler {
  readonly #core: NetworkDbCore;
  readonly #announcer: Announcer;
  readonly #explained: (name: string) => void;
  readonly #reconnecting = new Set<string>();
  /** Peers that are considered gone because a node with another name appeared at their address. */
  readonly #replaced = new Set<string>();

  /** `explained` is called when a node becomes known. */
  constructor(core: NetworkDbCore, announcer: Announcer, explained: (name: string) => void) {
    this.#core = core;
    this.#announcer = announcer;
    this.#explained = explained;
  }

  /** Joins the cluster through the node at this address. */
  async join(host: string, port: number): Promise<void> {
    await this.#core.list?.pushPull(host, port, true);
    this.#announcer.self("join");
  }

  isActive(address: string, port: number): boolean {
    return this.#core.peers.withStatus("active").some((peer) => peer.address === address && peer.port === port);
  }

  joined(member: KnownMember): void {
    const { options, peers, list, later } = this.#core;
    const { name, address, port } = member;
    const before = peers.get(name);
    if (address === options.address && port === options.port) {
      // This is the local node's own instance from before a restart, so it is certainly gone.
      list?.dismiss(name);
      return;
    }
    this.#replaced.delete(name);
    for (const former of peers.joined(name, address, port, options.clock.now())) {
      this.#replaced.add(former.name);
      this.#gone(former.name, "left", "replaced");
    }
    const nodeId = Buffer.from(member.meta).toString();
    options.onNode({ kind: "join", name, address, ...(nodeId && { nodeId }) });
    this.#explained(name);
    if (!before) return;
    // The node was declared dead and its networks and entries were dropped, possibly without its knowledge, so sync
    // with it. It may also have declared us dead.
    this.#announcer.reannounce();
    this.#core.plan.awaitReturningPeers();
    later.run(`learn/${name}`, 300 + options.random() * 700, () => {
      if (peers.networks(name).length === 0) this.#core.exchange(name);
    });
  }

  /** Handles a suspicion or its refutation. */
  onSuspicion(member: KnownMember, kind: "alive" | "suspect"): void {
    const { name, address } = member;
    if (this.#core.peers.get(name)?.status === "active") this.#core.options.onNode({ kind, name, address });
  }

  /** Handles a node that failed, or that announced itself that it leaves. */
  gone(name: string, status: Exclude<PeerStatus, "active">): void {
    this.#replaced.delete(name);
    this.#gone(name, status, status);
  }

  /** Handles memberlist's report that a node left, which a restarted node also spreads about its earlier name. */
  left({ name, address, port }: KnownMember): void {
    this.#replaced.delete(name);
    const others = [...this.#replaced].map((other) => this.#core.list?.live(other));
    const hasSuccessor = others.some((other) => other?.address === address && other.port === port);
    this.#gone(name, "left", hasSuccessor ? "replaced" : "left");
  }

  /** Called every second. */
  tick(): void {
    this.#reinstate();
    this.#reconnect();
  }

  /** Drops the node's entries immediately and without tombstones, so that they can return with it. */
  #gone(name: string, status: Exclude<PeerStatus, "active">, eventKind: NodeEvent["kind"]): void {
    const { options, peers, bulk, tables } = this.#core;
    const moved = peers.move(name, status, options.clock.now());
    if (!moved) return;
    peers.detachAll(name);
    bulk.forget(name);
    options.onNode({ kind: eventKind, name, address: moved.address });
    this.#core.notify(tables.dropOwner(name));
  }

  /**
   * When two names share an address, the later one wins at first. Gossip about the other may merely have been delayed,
   * so the name that outlives the other is reinstated.
   */
  #reinstate(): void {
    for (const name of this.#replaced) {
      const member = this.#core.list?.live(name);
      if (!member) this.#replaced.delete(name);
      else if (!this.isActive(member.address, member.port)) this.joined(member);
    }
  }

  /** Tries to rejoin one random failed peer, so that a partition heals. */
  #reconnect(): void {
    if (this.#reconnecting.size >= MAX_RECONNECTS) return;
    const { peers, options } = this.#core;
    const failed = peers.withStatus("failed").filter((peer) => !this.#reconnecting.has(peer.name));
    const [peer] = sample(failed, options.random, 1);
    if (!peer) return;
    this.#reconnecting.add(peer.name);
    this.join(peer.address, peer.port)
      .catch((error) => this.#core.noted("reconnect", peer.name, error))
      .finally(() => this.#reconnecting.delete(peer.name));
  }
}
