/**
 * Network encryption keys: one ring of three AES-128 keys each for gossip and IPsec. Senders use the middle key and
 * receivers accept all three, so no traffic is lost while nodes are at most one rotation apart.
 */

import { randomBytes, randomInt } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { Cluster, Network } from "#proto/docker/swarmkit/objects_pb.js";
import { type EncryptionKey, EncryptionKeySchema } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { requiredEncryptionOf } from "../../deciding/overlay/encryption.ts";
import { ReconcileLoop } from "../../common/loop.ts";

export const subsystems = ["networking:gossip", "networking:ipsec"] as const;
const RING = 3;
const KEY_BYTES = 16;
const ROTATION_MS = 12 * 3_600_000;
const SOON_MS = 60_000;

export interface KeyRing {
  readonly keys: EncryptionKey[];
  /** Lamport time of the newest key. */
  readonly clock: bigint;
}

function newKey(subsystem: string, clock: bigint, random: (size: number) => Uint8Array): EncryptionKey {
  return create(EncryptionKeySchema, { subsystem, key: random(KEY_BYTES), lamportTime: clock });
}

/** Generates a cluster's initial ring. */
export function firstKeys(random: (size: number) => Uint8Array = randomBytes, start = randomInt(65536)): KeyRing {
  let clock = BigInt(start);
  const keys = subsystems.flatMap((subsystem) =>
    Array.from({ length: RING }, () => newKey(subsystem, ++clock, random)),
  );
  return { keys, clock };
}

/** Drops the oldest key of each subsystem and adds a fresh one. */
export function rotateKeys(ring: KeyRing, random: (size: number) => Uint8Array = randomBytes): KeyRing {
  let clock = ring.clock;
  const keys = subsystems.flatMap((subsystem) => {
    const kept = ring.keys
      .filter((key) => key.subsystem === subsystem)
      .sort((a, b) => (a.lamportTime < b.lamportTime ? -1 : 1))
      .slice(1 - RING);
    while (kept.length < RING) kept.push(newKey(subsystem, ++clock, random));
    return kept;
  });
  return { keys, clock };
}

/**
 * The rotations needed after a node is removed. The node still has the ring and could decrypt encrypted networks, so
 * all of its keys are rotated out. Without such networks, it is more valuable to stay compatible with a manager that is
 * down.
 */
export function rotationsDue(cluster: Cluster, networks: readonly Network[]): number {
  return networks.some(({ spec }) => requiredEncryptionOf(spec)) ? RING : cluster.keyRotationsDue;
}

/**
 * Rotates the keys every twelve hours from the start of leadership, like SwarmKit, and sooner while rotations are due.
 */
export class KeyManager {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  #rotatedAt: number;

  constructor(store: ObjectStore, clusterId: string, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#clock = clock;
    this.#log = log;
    this.#rotatedAt = clock.steady();
    this.#loop = new ReconcileLoop({ name: "key rotation", clock, log, debounceMs: 0, work: () => this.#tick() });
    this.#stopWatching = store.onCommit((changes) => {
      if (changes.some(({ kind }) => kind === "cluster")) this.#next();
    });
    this.#next();
  }

  /** Rotations are spaced out because every node must see each ring, and delivery may be delayed. */
  #waitMs(): number {
    const due = (this.#store.view.get("cluster", this.#clusterId)?.keyRotationsDue ?? 0) > 0;
    return this.#rotatedAt + (due ? SOON_MS : ROTATION_MS) - this.#clock.steady();
  }

  #next(): void {
    this.#loop.markIn(this.#waitMs());
  }

  async #tick(): Promise<void> {
    if (this.#waitMs() <= 0) {
      await this.#store.update((tx) => {
        const cluster = tx.get("cluster", this.#clusterId);
        if (!cluster) return;
        const keyRotationsDue = Math.max(0, cluster.keyRotationsDue - 1);
        tx.update("cluster", { ...withRing(cluster, rotateKeys(ringOf(cluster))), keyRotationsDue });
      });
      this.#rotatedAt = this.#clock.steady();
      this.#log.info("rotated the network keys");
    }
    this.#next();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }
}

function ringOf(cluster: Cluster): KeyRing {
  return { keys: cluster.networkBootstrapKeys, clock: cluster.encryptionKeyLamportClock };
}

function withRing(cluster: Cluster, ring: KeyRing): Cluster {
  return { ...cluster, networkBootstrapKeys: ring.keys, encryptionKeyLamportClock: ring.clock };
}
