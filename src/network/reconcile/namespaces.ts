/** Holds Skein's network namespaces open, each with a handle, an rtnetlink socket and an nftables context. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { errnoOf } from "../../base/errors.ts";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { bindMount, touch } from "../../kernel/mounts/mount.ts";
import { createNetNs, destroyNetNs, isNetNs, openNetNs } from "../../kernel/netns.ts";
import { ConnectionCounters } from "../../kernel/netns-counters.ts";
import { legacyDigest, policyFamilies } from "../../kernel/netfilter/iptables.ts";
import { openNft } from "../../kernel/netfilter/nft.ts";
import { openRtnl } from "../../kernel/rtnl.ts";
import { Epoll, EPOLLIN } from "../../kernel/sockets/epoll.ts";
import type { NetNs, Nft, Rtnl } from "../../kernel/types.ts";
import { openWatch, type Touched, type KernelWatch } from "../../kernel/netns-watch.ts";
import type { KnownEntries } from "./fdb-cache.ts";
import { DropPolicyMarker } from "./forwarding.ts";
import { HostIpsec } from "./ipsec.ts";
import { type LoadedTable, NftCheckpoint, type CheckpointedTables } from "./nft-checkpoint.ts";
import type { NamespaceKey } from "../state.ts";
import { PlanHistory } from "./plan-history.ts";
import { UserChainDelay } from "./user-chain-delay.ts";

const untouched: Touched = { routing: false, tables: false };

export class OpenNamespace implements Disposable {
  readonly key: NamespaceKey;
  /** Undefined for the host's namespace, in which the process runs. */
  readonly ns: NetNs | undefined;
  readonly rtnl: Rtnl;
  readonly nft: Nft;
  readonly connections: ConnectionCounters;
  readonly loaded = new Map<string, LoadedTable>();
  /** The previous daemon's checkpoint, if nftables has not changed since. */
  checkpointed: CheckpointedTables | undefined;
  /** Whether the tables of a previous daemon have been listed. */
  surveyed = false;
  readonly plans = new PlanHistory();
  /** An overlay's FDB cache. Cleared by external changes to its tunnels. */
  entries: KnownEntries | undefined;
  /** The devices for which iptables' FORWARD rules were last reconciled. */
  forwardAccepts: readonly string[] | undefined;
  /** Records whether Skein set the FORWARD policy to DROP. Only the host has it. */
  readonly closed: DropPolicyMarker | undefined;
  /** Decides when a deleted `DOCKER-USER` chain is recreated. Only the host has it. */
  readonly userChainDelay: UserChainDelay | undefined;
  /** The cache of IPsec states and policies. Only the host's is used. */
  readonly ipsec = new HostIpsec();
  /** Counts the external changes to the firewall that were noticed. */
  foreignChanges = 0;
  #noticed: Touched = untouched;
  #legacyRules = "";
  readonly #watch: KernelWatch;

  constructor(key: NamespaceKey, ns: NetNs | undefined, closed?: DropPolicyMarker, userChainDelay?: UserChainDelay) {
    this.key = key;
    this.ns = ns;
    this.closed = closed;
    this.userChainDelay = userChainDelay;
    this.nft = openNft(ns);
    this.rtnl = openRtnl(ns);
    this.connections = new ConnectionCounters(ns);
    this.#watch = openWatch(ns);
  }

  get notifications(): number {
    return this.#watch.fd;
  }

  /** Whether there may be changes for which no notification is queued. The host's IPsec has a socket of its own. */
  needsPoll(): boolean {
    if (this.key === "host" || this.#noticed.routing || this.#noticed.tables) return true;
    return this.loaded.size > 0 && this.#watch.hasTableChanges();
  }

  /** Returns the external changes since the last call. */
  pollChanges(): Touched {
    this.aboutToChange();
    const { routing, tables } = this.#noticed;
    this.#noticed = untouched;
    return { routing: routing || this.ipsec.touched(), tables: this.#hasLegacyChanges() || tables };
  }

  #hasLegacyChanges(): boolean {
    const before = this.#legacyRules;
    if (this.key === "host") this.#legacyRules = policyFamilies.map(legacyDigest).join("");
    if (this.#legacyRules !== before) this.foreignChanges++;
    return this.#legacyRules !== before;
  }

  /** Makes the next poll report a change to the firewall that `forget` may have discarded. */
  noteTableChange(): void {
    this.#noticed = { ...this.#noticed, tables: true };
  }

  #suspect(): void {
    this.foreignChanges++;
    this.checkpointed = undefined;
    for (const [id, table] of this.loaded) {
      table.suspect = true;
      // Without a fingerprint only a table's size can be verified. That is enough for the host, whose firewall changes
      // with every ban, but not against a container.
      if (!table.fingerprint && this.key !== "host") this.loaded.delete(id);
    }
  }

  /** Call before a change. Saves the pending notifications as external changes for the next poll. */
  aboutToChange(): void {
    const { routing, tables, links } = this.#watch.poll();
    if (routing && this.entries?.indexes.values().some((index) => links === "any" || links.has(index)))
      this.entries = undefined;
    this.ipsec.touched();
    if (tables) this.#suspect();
    const before = this.#noticed;
    this.#noticed = { routing: routing || before.routing, tables: tables || before.tables };
  }

  /** Call after a change. Discards the pending notifications, which the reconciler caused. */
  forget(): void {
    // The discarded notifications may include an external change, so the next resync must compare this namespace.
    this.plans.doubt();
    this.#watch.forget();
    this.ipsec.forget();
  }

  /** The nftables generation at the last check or change. */
  get generation(): number {
    return this.#watch.generation;
  }

  stamp(): number {
    return this.#watch.stamp();
  }

  [Symbol.dispose](): void {
    this.nft[Symbol.dispose]();
    this.connections[Symbol.dispose]();
    this.ipsec[Symbol.dispose]();
    this.#watch[Symbol.dispose]();
    this.rtnl[Symbol.dispose]();
    this.ns?.[Symbol.dispose]();
  }
}

export class Namespaces implements Disposable {
  readonly #checkpoint: NftCheckpoint;
  readonly #dir: string;
  readonly #open = new Map<NamespaceKey, OpenNamespace>();
  readonly #epoll = new Epoll();

  constructor(dir: string, clock: Clock = systemClock) {
    this.#dir = dir;
    this.#checkpoint = new NftCheckpoint(`${dir}.tables`);
    this.#take(
      new OpenNamespace("host", undefined, new DropPolicyMarker(`${dir}.forwarding`), new UserChainDelay(clock)),
    );
  }

  #take(open: OpenNamespace): void {
    open.checkpointed = this.#checkpoint.of(open);
    this.#open.set(open.key, open);
    this.#epoll.add(open.notifications, EPOLLIN);
  }

  /** Returns the namespaces in which `pollChanges` may find something. */
  toPoll(): OpenNamespace[] {
    const notified = new Set<number>();
    this.#epoll.wait(0, (fd) => notified.add(fd));
    return [...this.#open.values()].filter((open) => notified.has(open.notifications) || open.needsPoll());
  }

  get host(): OpenNamespace {
    return this.get("host");
  }

  find(key: NamespaceKey): OpenNamespace | undefined {
    return this.#open.get(key);
  }

  get(key: NamespaceKey): OpenNamespace {
    const open = this.#open.get(key);
    if (!open) throw new Error(`namespace ${key} is not open`);
    return open;
  }

  /** Writes the nftables checkpoint for the next daemon. */
  writeCheckpoint(): void {
    this.#checkpoint.write(this.#open.values());
  }

  keys(): NamespaceKey[] {
    return [...this.#open.keys()];
  }

  pathOf(file: string): string {
    return join(this.#dir, file);
  }

  /**
   * Opens the namespace that is pinned (bind-mounted) under this file name, or creates it. Returns whether it was
   * created.
   */
  ensure(key: NamespaceKey, file: string): boolean {
    const path = this.pathOf(file);
    const there = isNetNs(path);
    const known = this.#open.get(key);
    if (known && there) return false;
    known?.[Symbol.dispose]();
    this.#take(new OpenNamespace(key, there ? openNetNs(path) : createNetNs(path)));
    return !there;
  }

  /** Restores the pin of an open namespace if it was removed. Returns whether it did. */
  repin(key: NamespaceKey, file: string): boolean {
    const ns = this.#open.get(key)?.ns;
    const path = this.pathOf(file);
    if (!ns || isNetNs(path)) return false;
    touch(path);
    bindMount(`/proc/self/fd/${ns.fd}`, path);
    return true;
  }

  /** Closes and unpins a namespace. The kernel frees it and its links when its last process exits. */
  destroy(key: NamespaceKey, file: string): void {
    this.#open.get(key)?.[Symbol.dispose]();
    this.#open.delete(key);
    destroyNetNs(this.pathOf(file));
  }

  /** Names of all pins in the directory, known or not. */
  pinned(): string[] {
    try {
      return readdirSync(this.#dir);
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return [];
      throw error;
    }
  }

  unpin(file: string): void {
    destroyNetNs(this.pathOf(file));
  }

  [Symbol.dispose](): void {
    if (this.#open.size === 0) return;
    for (const open of this.#open.values()) open[Symbol.dispose]();
    this.#open.clear();
    this.#epoll[Symbol.dispose]();
  }
}
