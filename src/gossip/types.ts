/**
 * Public interface of the gossip module: cluster membership (memberlist) and per-network tables on top of it
 * (networkdb). It is wire-compatible with Docker's memberlist and libnetwork networkdb, on TCP and UDP port 7946.
 */

import type { Logger } from "../base/log.ts";
import type { Clock } from "../base/time/clock.ts";

/** Why a message is counted as dropped or ignored. */
export const dropReasons = [
  "undecryptable",
  "label",
  "crc",
  "malformed",
  "truncatedCompound",
  "unknownType",
  "streamLimit",
  "streamFailed",
  "streamPlain",
  "streamTooLarge",
  "streamUndecryptable",
  "streamMalformed",
  "badVersion",
  "badIncarnation",
  "badAddress",
  "conflict",
  "full",
  "pingForOther",
  "dbMalformed",
  "absurdTime",
  "aboutUs",
  "notInNetwork",
  "ownerUnknown",
  "attachmentsFull",
  "pendingFull",
  "tablesFull",
] as const;

/** A swarm bootstrap key (`docker.swarmkit.v1.EncryptionKey`, subsystem "networking:gossip"). */
export interface GossipKey {
  /** 16 bytes. */
  readonly key: Uint8Array;
  readonly lamportTime: bigint;
}

/** Carries packets and streams: real sockets in production, an in-memory network in tests. */
export interface Transport extends AsyncDisposable {
  readonly address: string;
  readonly port: number;
  send(address: string, port: number, packet: Uint8Array): void;
  onPacket(listener: (packet: Buffer, address: string, port: number) => void): void;
  /** Opens a stream; rejects after `timeoutMs`. */
  dial(address: string, port: number, timeoutMs: number): Promise<GossipStream>;
  onStream(listener: (stream: GossipStream, address: string) => void): void;
}

/** A TCP exchange: one message each way, then closed. */
export interface GossipStream {
  write(bytes: Uint8Array): Promise<void>;
  /** Reads exactly `length` bytes; rejects on end of file or time-out. */
  read(length: number): Promise<Buffer>;
  close(): void;
}

export interface TableEvent {
  readonly kind: "create" | "update" | "delete";
  readonly table: string;
  readonly networkId: string;
  readonly key: string;
  /** For deletes the last known value. */
  readonly value: Uint8Array;
  /** Name of the gossip node that owns the entry. */
  readonly owner: string;
  readonly ownerAddress: string;
  readonly local: boolean;
}

/**
 * Liveness of another node. "suspect" precedes "failed" and may be reverted by "alive". "replaced" means that the node
 * restarted under another name at the same address: its entries are dropped, and those still valid return under the new
 * name.
 */
export interface NodeEvent {
  readonly kind: "join" | "alive" | "suspect" | "failed" | "left" | "replaced";
  readonly name: string;
  readonly address: string;
  /** With "join": its `GossipOptions.nodeId`, if it has announced one. */
  readonly nodeId?: string;
}

/** A member's state, for diagnostics. */
export interface GossipMember {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  readonly state: "alive" | "suspect" | "dead" | "left";
  /** Incremented each time the node refutes a suspicion. */
  readonly incarnation: number;
  /** Milliseconds since `state` changed. */
  readonly sinceMs: number;
  readonly self: boolean;
  /** Ids of the networks that it is in. */
  readonly networks: readonly string[];
}

export interface TableEntry {
  readonly key: string;
  readonly value: Uint8Array;
  readonly owner: string;
  readonly ownerAddress: string;
  readonly local: boolean;
}

export interface Gossip extends AsyncDisposable {
  /** 12 hex characters, new at every start. */
  readonly name: string;
  readonly address: string;
  /**
   * Sets the addresses ("host" or "host:port") to join. They are retried until one responds, and monitored afterwards.
   */
  setBootstrap(addresses: string[]): void;
  /** Replaces the key ring by Docker's rules (primary = second smallest Lamport time). */
  setKeys(keys: GossipKey[]): void;
  /** Announces membership of a network and syncs its tables with all known members. */
  joinNetwork(networkId: string): Promise<void>;
  leaveNetwork(networkId: string): void;
  createEntry(table: string, networkId: string, key: string, value: Uint8Array): void;
  updateEntry(table: string, networkId: string, key: string, value: Uint8Array): void;
  deleteEntry(table: string, networkId: string, key: string): void;
  entries(table: string, networkId: string): TableEntry[];
  /** Members of the cluster, or of one network; this node included. */
  peers(networkId?: string): { name: string; address: string }[];
  /** Returns all known nodes, including suspect, dead and departed ones that have not been reaped. */
  members(): GossipMember[];
  /**
   * Returns whether a network's tables were synced with this member since it joined, so that its entries are known
   * locally.
   */
  synced(peer: string, networkId: string): boolean;
  onTable(listener: (event: TableEvent) => void): () => void;
  onNode(listener: (event: NodeEvent) => void): () => void;
  /** Sends one UDP ping, which Docker nodes answer too. Resolves with whether the ack came in time. */
  ping(peer: string, timeoutMs: number): Promise<boolean>;
  /** Sends one unreliable packet to one node. Only for Skein nodes; Docker nodes count it as malformed. */
  send(peer: string, payload: Uint8Array): void;
  onMessage(listener: (payload: Uint8Array, peer: string) => void): () => void;
  /** Dropped and malformed packets by reason, queue lengths, health score. */
  stats(): Record<string, number>;
  /** Leaves gracefully, then closes. */
  leave(): Promise<void>;
}

export interface GossipOptions {
  readonly bindAddress: string;
  readonly advertiseAddress: string;
  /** Default 7946. */
  readonly port?: number;
  /** Makes packets smaller than usual, to fit this MTU. */
  readonly mtu?: number | undefined;
  readonly keys: GossipKey[];
  /** The swarm node's ID. It is announced as memberlist's metadata, which Docker's nodes pass on. */
  readonly nodeId?: string;
  readonly log: Logger;
  readonly clock?: Clock;
  readonly transport?: Transport;
  /** Uniform in [0,1); tests pass a seeded one. */
  readonly random?: () => number;
  readonly name?: string;
}
