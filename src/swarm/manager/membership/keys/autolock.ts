/** The autolock key that unlocks the managers. Users hold a copy, and every manager reads it from the store. */
import { randomBytes } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import type { ClusterSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { type EncryptionKey, EncryptionKeySchema } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../base/log.ts";
import { KEY_BYTES } from "../../../ca/encryption-at-rest.ts";
import { heldUnlockKey, lockKeysWith } from "../../../ca/files.ts";

export const UNLOCK_SUBSYSTEM = "manager";

/** The cluster's unlock keys under this spec: none, the existing key, or a new one. */
export function unlockKeysFor(spec: ClusterSpec, present: readonly EncryptionKey[], rotate: boolean): EncryptionKey[] {
  if (!spec.encryptionConfig?.autoLockManagers) return [];
  const own = present.filter(({ subsystem }) => subsystem === UNLOCK_SUBSYSTEM);
  if (own.length > 0 && !rotate) return [...own];
  return [create(EncryptionKeySchema, { subsystem: UNLOCK_SUBSYSTEM, key: randomBytes(KEY_BYTES) })];
}

/** Whether `unlockKeysFor` would generate a new key. */
export function generatesUnlockKey(spec: ClusterSpec, { unlockKeys }: Cluster, rotate: boolean): boolean {
  if (!spec.encryptionConfig?.autoLockManagers) return false;
  return rotate || !unlockKeys.some(({ subsystem }) => subsystem === UNLOCK_SUBSYSTEM);
}

/** The key that locks this cluster's managers; undefined if autolock is off. */
export function unlockKeyOf(cluster: Cluster | undefined): Uint8Array | undefined {
  if (!cluster?.spec?.encryptionConfig?.autoLockManagers) return undefined;
  return cluster.unlockKeys.find(({ subsystem }) => subsystem === UNLOCK_SUBSYSTEM)?.key;
}

const none = Buffer.of();

/**
 * Locks or unlocks the keys on disk according to the cluster's autolock setting. Only an explicit "off" unlocks them.
 */
export function applyAutolock(stateDir: string, cluster: Cluster | undefined, log: Logger): void {
  const desired = unlockKeyOf(cluster);
  const held = heldUnlockKey(stateDir);
  if (!desired && cluster?.spec?.encryptionConfig?.autoLockManagers) {
    log.error('the swarm has autolock but no unlock key; run "docker swarm unlock-key --rotate"');
    return;
  }
  if (!cluster || Buffer.compare(desired ?? none, held ?? none) === 0) return;
  lockKeysWith(stateDir, desired);
  log.info(desired ? "locked this manager's keys" : "unlocked this manager's keys");
}
