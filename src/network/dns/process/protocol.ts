/**
 * What the daemon and the resolver process exchange: JSON lines on a Unix socket in a directory that only root can
 * enter, and descriptors on a second connection.
 *
 * A daemon meets the resolver of any other version. Every message except `update` must therefore keep its format, and
 * `UPDATE_FORMAT` must be raised when an older resolver would misread an update.
 */
import type { Socket } from "node:net";
import type { Fields, Level } from "../../../base/log.ts";
import type { StackEntry } from "../../../base/net/stack-names.ts";
import type { PolicyVerdict } from "../../../base/policy/verdict.ts";
import type { ResolverPorts } from "../../state.ts";
import type { DnsParticipant, NameScope, ServicePort } from "../records.ts";
import type { ResolverStats, Upstream } from "../resolver/types.ts";

export const UPDATE_FORMAT = 1;

/** How a sandbox's forwarded queries are judged and reported. */
export interface NameRules {
  readonly service: string;
  /** The DNS name patterns that the service's egress rules (`to` labels) allow. */
  readonly patterns: readonly string[];
  readonly allowsAll: boolean;
  readonly audit: boolean;
  /** Whether responses may open the firewall: only if the container cannot forge them. */
  readonly learns: boolean;
}

export interface SandboxConfig extends NameScope {
  readonly id: string;
  readonly ports: ResolverPorts;
  readonly upstreams: readonly Upstream[];
  readonly ndots: number;
  readonly rules?: NameRules | undefined;
  /** The paths of the sandbox's pinned namespace and of its state file; see `isAbandoned` in `servers.ts`. */
  readonly pin: string;
  readonly stateFile: string;
}

export interface NetworkChange {
  readonly id: string;
  readonly name: string;
  readonly gone: readonly number[];
  readonly came: readonly (readonly [key: number, DnsParticipant])[];
}

/** The first update of a connection is a snapshot, and replaces all state. */
export interface ResolverUpdate {
  readonly kind: "update";
  readonly networks: readonly NetworkChange[];
  readonly removedNetworks: readonly string[];
  /**
   * The sandboxes to start serving. Each comes with three descriptors: its UDP socket, its TCP socket and its
   * namespace.
   */
  readonly opened: readonly SandboxConfig[];
  readonly changed: readonly SandboxConfig[];
  readonly closed: readonly string[];
  /** The stacks that have changed. One without services is gone. */
  readonly stacks?: readonly (readonly [name: string, readonly StackEntry[]])[];
  readonly servicePorts?: readonly (readonly [serviceId: string, readonly ServicePort[]])[];
  /** The `learnedKey` of every address that the firewall admits. */
  readonly confirmed?: readonly string[];
}

/** A forwarded query of a sandbox that has `NameRules`. */
export interface ReportedLookup {
  readonly sandboxId: string;
  readonly name: string;
  readonly verdict: PolicyVerdict["verdict"];
  readonly addresses: readonly { readonly address: string; readonly ttl: number }[];
  /** The service that learns the addresses, if any. */
  readonly learner?: string | undefined;
  /** The firewall may not admit the addresses yet. */
  readonly isUnconfirmed: boolean;
  /** The response was NXDOMAIN. */
  readonly isUnknown?: boolean;
  readonly count: number;
}

export interface LookupBatch {
  readonly lookups: readonly ReportedLookup[];
  /** The refused or audited lookups that did not fit the queue. */
  readonly lost: number;
}

export interface ResolverHello {
  readonly kind: "hello";
  readonly updateFormat: number;
  /** The sandboxes that the resolver serves. Each comes with two descriptors: its UDP socket and its TCP socket. */
  readonly sandboxes: readonly { readonly id: string; readonly ports: ResolverPorts }[];
  /** The participants on other hosts, by network. Only meaningful with the same `updateFormat`. */
  readonly remote: readonly (readonly [networkId: string, readonly DnsParticipant[]])[];
  readonly stats: ResolverStats;
  readonly isDraining: boolean;
}

export type ToResolver =
  /** Opens a session. `descriptors` is the path at which the daemon listens for the second connection. */
  | { readonly kind: "hello"; readonly descriptors: string }
  | ResolverUpdate
  | { readonly kind: "ping" }
  /** Acknowledges a batch of lookups, after the firewall was updated. */
  | { readonly kind: "learned"; readonly batch: number }
  /** A successor reads the same sockets: finish the queries in progress and exit. */
  | { readonly kind: "drain" };

export type FromResolver =
  | ResolverHello
  /** Acknowledges the oldest update. */
  | { readonly kind: "applied" }
  | { readonly kind: "pong"; readonly stats: ResolverStats }
  | ({ readonly kind: "lookups"; readonly batch: number } & LookupBatch)
  | { readonly kind: "log"; readonly level: Level; readonly message: string; readonly fields: Fields };

export const learnedKey = (learned: { service: string; name: string; address: string }): string =>
  `${learned.service} ${learned.name} ${learned.address}`;

export function writeMessage(socket: Socket, message: ToResolver | FromResolver): void {
  if (socket.writable) socket.write(`${JSON.stringify(message)}\n`);
}

/** Destroys the socket, with the error, if a message is malformed or `handle` throws. */
export function readMessages<T extends ToResolver | FromResolver>(socket: Socket, handle: (message: T) => void): void {
  let rest = "";
  socket.setEncoding("utf8").on("data", (chunk: string) => {
    const lines = chunk.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    try {
      for (const line of lines) if (!socket.destroyed) handle(JSON.parse(line) as T);
    } catch (error) {
      socket.destroy(error instanceof Error ? error : undefined);
    }
  });
}
