/** The interface of the embedded DNS server: its data source (`NameView`) and the running server (`Resolver`). */
import type { Clock } from "../../../base/time/clock.ts";
import type { Logger } from "../../../base/log.ts";
import type { NetNs } from "../../../kernel/types.ts";
import type { StackScope } from "../own-stack.ts";
import type { ResolverPorts } from "../../state.ts";

/**
 * The addresses of one name on one network. Records are immutable, because their encoding is cached by object identity.
 */
export interface NameRecord {
  readonly ipv4: readonly string[];
  readonly ipv6: readonly string[];
}

export interface SrvTarget {
  /** A name that resolves on this network. */
  readonly target: string;
  readonly port: number;
}

/** The DNS records of one network. All names are lower case, and all methods are on the hot path. */
export interface NameNetwork {
  /** The network's name, usable as a suffix: `<container>.<network>`. */
  readonly name: string;
  /**
   * Resolves a container's name, an alias, a service or `tasks.<service>`. Returns undefined for an unknown name. With a
   * `stack`, only its tasks count.
   */
  lookup(name: string, stack?: StackScope): NameRecord | undefined;
  /** Reverse lookup; returns "<container>.<network>", or "<service>.<network>" for a virtual IP. */
  reverse(address: string): string | undefined;
  /** Resolves a link alias (`--link`) of this sandbox to the name to look up instead. */
  alias?(name: string): string | undefined;
  srv?(name: string, stack?: StackScope): readonly SrvTarget[] | undefined;
}

/** What one sandbox can see. */
export interface NameView {
  /** The sandbox's networks in search order: overlays first, then the others. */
  networks(): readonly NameNetwork[];
  /** The stack of the sandbox's task, if any. */
  stack?(): StackScope | undefined;
  /** The subnets of its overlays, in CIDR notation. No upstream knows their addresses. */
  subnets?(): readonly string[];
}

/** A DNS server for names that no network has. */
export interface Upstream {
  readonly address: string;
  /** Default 53. */
  readonly port?: number;
  /** The namespace from which queries are sent; defaults to the host's. */
  readonly from?: "host" | "sandbox";
}

/** The outcome of resolving a query. */
export type DnsAnswer =
  | { readonly kind: "reply"; readonly message: Buffer }
  /** Not a local name: forward the query upstream. */
  | { readonly kind: "forward" }
  /** Not a query: send no response. */
  | { readonly kind: "drop" };

export interface AnswerOptions {
  /** The TTL in seconds; default 5. */
  readonly ttl?: number;
  /** `ndots` when the user set it above 0: single labels are then not forwarded. */
  readonly ndots?: number;
  /** UDP responses are truncated to 512 bytes or the query's EDNS0 size. Default "udp". */
  readonly transport?: "udp" | "tcp";
  /** Random numbers in [0, 1) for shuffling addresses. */
  readonly random?: () => number;
}

/** Sends a query to the upstreams. Always resolves to a response. */
export type Forward = (query: Buffer) => Promise<Buffer>;

/** The descriptors of a sandbox's bound UDP socket and listening TCP socket. Several processes may hold them. */
export interface ResolverSockets {
  readonly udp: number;
  readonly tcp: number;
  readonly ports: ResolverPorts;
}

export interface ResolverOptions {
  /** The sandbox's namespace. The resolver does not close the handle. */
  readonly ns: NetNs;
  readonly view: NameView;
  /** Tried in order; only the first three are used. If empty, unknown names get NXDOMAIN immediately. */
  readonly upstreams: readonly Upstream[];
  /** Wraps the forwarding of each query, and may respond in its place. Must not reject. */
  readonly intercept?: (query: Buffer, upstream: () => Promise<Buffer>) => Promise<Buffer>;
  /** The sockets to serve. The caller closes them after disposing of the resolver. */
  readonly sockets: ResolverSockets;
  readonly log: Logger;
  readonly ttl?: number;
  readonly ndots?: number;
  readonly clock?: Clock;
}

/** Counters since the start. */
export interface ResolverStats {
  readonly queries: number;
  readonly forwarded: number;
  readonly failed: number;
  /** Upstream queries in flight. */
  readonly pending: number;
}

/** The DNS server of one sandbox, listening on 127.0.0.11. */
export interface Resolver extends Disposable {
  setUpstreams(upstreams: readonly Upstream[]): void;
  stats(): ResolverStats;
  /**
   * Leaves new queries and connections to the other readers of the sockets. Resolves when the forwarded queries have
   * their responses and the connections have closed.
   */
  drain(): Promise<void>;
}
