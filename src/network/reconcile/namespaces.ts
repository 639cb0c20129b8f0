/** The namespaces that this host has of ours, held open: a handle, an rtnetlink socket, nftables. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { errnoOf } from "../../base/errors.ts";
import { bindMount, touch } from "../../kernel/mounts/mount.ts";
import { createNetNs, destroyNetNs, isNetNs, openNetNs } from "../../kernel/netns.ts";
import { openNft } from "../../kernel/netfilter/nft.ts";
import { openRtnl } from "../../kernel/rtnl.ts";
import type { NetNs, Nft, Rtnl } from "../../kernel/types.ts";
import { openWatch, type Touched, type KernelWatch } from "../../kernel/netns-watch.ts";
import type { NamespacePlan } from "../plan/types.ts";
import type { KnownEntries } from "./fdb-cache.ts";
import { ClosedNote } from "./forwarding.ts";
import { HostIpsec } from "./ipsec.ts";
import { type LoadedTable, NftCheckpoint, type CheckpointedTables } from "./nft-checkpoint.ts";
import type { NamespaceKey } from "../state.ts";

const untouched: Touched = { routing: false, tables: false };

export class OpenNamespace implements Disposable {
  readonly key: NamespaceKey;
  /** Undefined for the host: the process is in it. */
  readonly ns: NetNs | undefined;
  readonly rtnl: Rtnl;
  readonly nft: Nft;
  readonly loaded = new Map<string, LoadedTable>();
  /** By the daemon before this one; nobody has touched nftables since. */
  told: CheckpointedTables | undefined;
  /** Tables of an earlier life have been looked for. */
  surveyed = false;
  /** The plan that this namespace was brought to as a whole, as far as we know. */
  settled: NamespacePlan | undefined;
  /** What we last made of it, whoever has touched it since. */
  applied: NamespacePlan | undefined;
  /** The plan that all of it was found to agree with, unless we have changed anything since. */
  proven: NamespacePlan | undefined;
  /** Of a switch, unless somebody has touched its tunnels since. */
  entries: KnownEntries | undefined;
  /** Devices for which iptables' own tables were last seen to. */
  passages: readonly string[] | undefined;
  /** Of the host. */
  readonly closed: ClosedNote | undefined;
  /** Used of the host's namespace only. */
  readonly ipsec = new HostIpsec();
  #noticed: Touched = untouched;
  readonly #watch: KernelWatch;

  constructor(key: NamespaceKey, ns: NetNs | undefined, closed?: ClosedNote) {
    this.key = key;
    this.ns = ns;
    this.closed = closed;
    this.nft = openNft(ns);
    this.rtnl = openRtnl(ns);
    this.#watch = openWatch(ns);
  }

  /** What others touched since the last look. */
  look(): Touched {
    this.aboutToChange();
    const { routing, tables } = this.#noticed;
    this.#noticed = untouched;
    return { routing: routing || this.ipsec.touched(), tables };
  }

  #suspect(): void {
    this.told = undefined;
    for (const [id, table] of this.loaded) {
      table.suspect = true;
      // What was not listed since it was loaded cannot be told from what others made of it.
      if (!table.fingerprint) this.loaded.delete(id);
    }
  }

  /** What was touched up to now was not the reconciler's doing, and will be told by the next look. */
  aboutToChange(): void {
    const { routing, tables, links } = this.#watch.look();
    if (routing && this.entries?.indexes.values().some((index) => links === "any" || links.has(index)))
      this.entries = undefined;
    this.ipsec.touched();
    if (tables) this.#suspect();
    const before = this.#noticed;
    this.#noticed = { routing: routing || before.routing, tables: tables || before.tables };
  }

  /** What was touched up to now was the reconciler's doing. */
  forget(): void {
    // Somebody else's may be among it.
    this.proven = undefined;
    this.#watch.forget();
    this.ipsec.forget();
  }

  /** How often nftables had been changed here when we last looked, or changed it. */
  get generation(): number {
    return this.#watch.generation;
  }

  stamp(): number {
    return this.#watch.stamp();
  }

  [Symbol.dispose](): void {
    this.nft[Symbol.dispose]();
    this.ipsec[Symbol.dispose]();
    this.#watch[Symbol.dispose]();
    this.rtnl[Symbol.dispose]();
    this.ns?.[Symbol.dispose]();
  }
}

export class Namespaces implements Disposable {
  readonly #tablesNote: NftCheckpoint;
  readonly #dir: string;
  readonly #open = new Map<NamespaceKey, OpenNamespace>();

  constructor(dir: string) {
    this.#dir = dir;
    this.#tablesNote = new NftCheckpoint(`${dir}.tables`);
    this.#take(new OpenNamespace("host", undefined, new ClosedNote(`${dir}.forwarding`)));
  }

  #take(open: OpenNamespace): void {
    open.told = this.#tablesNote.of(open);
    this.#open.set(open.key, open);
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

  /** Tells a later daemon which tables are loaded now. */
  noteTables(): void {
    this.#tablesNote.write(this.#open.values());
  }

  keys(): NamespaceKey[] {
    return [...this.#open.keys()];
  }

  pathOf(file: string): string {
    return join(this.#dir, file);
  }

  /** Opens the namespace pinned under this name, making it when there is none. Tells whether it was made. */
  ensure(key: NamespaceKey, file: string): boolean {
    const path = this.pathOf(file);
    const there = isNetNs(path);
    const known = this.#open.get(key);
    if (known && there) return false;
    known?.[Symbol.dispose]();
    this.#take(new OpenNamespace(key, there ? openNetNs(path) : createNetNs(path)));
    return !there;
  }

  /** A namespace that we hold but whose pin somebody removed is pinned again. Tells whether it was. */
  repin(key: NamespaceKey, file: string): boolean {
    const ns = this.#open.get(key)?.ns;
    const path = this.pathOf(file);
    if (!ns || isNetNs(path)) return false;
    touch(path);
    bindMount(`/proc/self/fd/${ns.fd}`, path);
    return true;
  }

  /** Closes and unpins; the kernel frees it and its links with the last process inside. */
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
    for (const open of this.#open.values()) open[Symbol.dispose]();
    this.#open.clear();
  }
}
