/**
 * The interface between the node, which owns this host's swarm membership, and the manager.
 *
 * - `swarm init`: `bootstrapCluster(stateDir)`, then `startManager({..., bootstrap})`.
 * - Restart: `startManager` without `bootstrap`; all state is loaded from etcd.
 * - Promotion: `startManager` with `remotes`; without etcd data it joins through those managers.
 *
 * The local agent connects to `Manager.localAddr` over mutual TLS like any other worker.
 */

import { existsSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import type { ClusterSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import type { Clock } from "../../base/time/clock.ts";
import { unreadKeyMarker } from "../ca/files.ts";
import { BACKUP_DIR } from "./membership/backup/protocol.ts";
import type { ControlApi, Executor } from "../types.ts";
import { finishStepDown, type Successor, supersededData } from "./membership/split-brain/superseded.ts";
import type { BootstrapKeys, BootstrapOptions } from "./membership/bootstrap.ts";

export type { BootstrapKeys, BootstrapOptions };

export interface ManagerOptions {
  /** The swarm's state directory: `certificates/` and `etcd/` live in it. */
  readonly stateDir: string;
  /** "ip:port" to listen on (`0.0.0.0:2377`). Port 0 = any free port. */
  readonly listenAddr: string;
  /** The advertised "ip:port". This node's gossip listens on the same host. */
  readonly advertiseAddr: string;
  /** Present at `swarm init` only. */
  readonly bootstrap?: BootstrapOptions;
  /** The managers ("host:port") to join through if this one is not a member yet. */
  readonly remotes?: () => readonly string[];
  /** Called with the reason each time those managers refuse this one, which keeps trying. */
  readonly onJoinRefusal?: ((reason: string) => void) | undefined;
  /** Aborts a start that is waiting for other managers. */
  readonly signal?: AbortSignal;
  /** Whether gossip suspects a host; undefined if gossip does not know it. */
  readonly isSilent?: ((host: string) => boolean | undefined) | undefined;
  /** Takes part in the probe of a joining host. */
  readonly probePorts?: Executor["probePorts"] | undefined;
  readonly natEndpoints?: Executor["natEndpoints"] | undefined;
  readonly probeGossipPort?: Executor["probeGossipPort"] | undefined;
  /** The addresses of the hosts that gossip knows. */
  readonly gossipHosts?: (() => string[]) | undefined;
  /** Serves a member's connection for image transfers. */
  readonly acceptImages?: ((socket: Socket, nodeId: string) => void) | undefined;
  readonly acceptVolumes?: ((socket: Socket, nodeId: string) => void) | undefined;
  readonly log: Logger;
  readonly clock: Clock;
  /** The etcd binary; default `etcd`, the release's or from PATH. */
  readonly etcdBinary?: string;
}

export interface Manager extends AsyncDisposable {
  readonly control: ControlApi;
  readonly nodeId: string;
  readonly clusterId: string;
  /** "ip:port" the local agent dials. */
  readonly localAddr: string;
  /** Docker's error for user requests that cannot be served now (no leader, not ready); otherwise undefined. */
  refusal(): SkeinError | undefined;
  /** Whether a planned restart of its etcd is ahead or under way. */
  isStoreRestarting?(): boolean;
  /** Whether this manager is the leader or knows the leader, so that nodes can use it. */
  serves(): boolean;
  /**
   * Whether the other managers have removed this one. It no longer serves, and must rejoin with empty data to become a
   * manager again.
   */
  removed(): boolean;
  /** Set if this manager has stepped down for a swarm that was recreated without it. The node must use that one. */
  readonly successor?: Successor | undefined;
  /**
   * Whether the node should accept from these managers that it is a worker now. They could be a second swarm that lacks
   * this manager's data.
   */
  confirmDemotion?(managers: readonly { nodeId: string; addr: string }[]): Promise<boolean>;
  /**
   * True when this manager has stepped down or moved damaged data aside: it must be closed, and a new one started with
   * the same keys.
   */
  needsRestart?(): boolean;
  /** What is wrong with this manager itself; undefined when nothing is, or when only a quorum is missing. */
  trouble?(): SkeinError | undefined;
  /**
   * Subscribes to changes of the manager's state, as reported by the methods above. Returns a function that
   * unsubscribes.
   */
  onChange(listener: () => void): () => void;
  /** Leaves the etcd cluster, so that the others retain their quorum. Throws if that fails. */
  resign(timeoutMs: number): Promise<void>;
  /** Reloads the certificate files after a renewal. New connections use them immediately. */
  reloadCertificate(): void;
  /** Rejects when this manager can no longer serve: its store cannot be opened. */
  readonly failed: Promise<never>;
  /** Sends the last session messages, closes the streams and stops etcd. Idempotent. */
  close(): Promise<void>;
}

export type BootstrapCluster = (stateDir: string, clock?: Clock, spec?: ClusterSpec) => Promise<BootstrapKeys>;
export type StartManager = (options: ManagerOptions) => Promise<Manager>;

/** Whether this host has a manager's data, including damaged or superseded data that was moved aside. */
export const hasManagerData = (stateDir: string): boolean =>
  existsSync(join(stateDir, "etcd")) || supersededData(stateDir).length > 0;

/** An empty file that `skein swarm restore` creates, and that remains until the swarm has a leader. */
export const restoreMarker = (stateDir: string): string => join(stateDir, "etcd", "restored");

/**
 * Deletes a closed manager's data from this host, except the certificates. One that has stepped down keeps it aside.
 */
export function removeManagerData(stateDir: string): void {
  finishStepDown(stateDir);
  removeTree(unreadKeyMarker(stateDir));
  removeTree(join(stateDir, "etcd"));
  removeTree(join(stateDir, "managers.json"));
  removeTree(join(stateDir, BACKUP_DIR));
}
