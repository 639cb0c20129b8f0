/**
 * The keyring records which data key encrypts the store's values. It is in the store and contains only key ids
 * (`keyId`); the keys exist only on the managers' disks (`data-keys.ts`).
 *
 * A rotation has these steps:
 * 1. The new key is persisted on a quorum of managers.
 * 2. The keyring switches to it. Every commit compares the keyring, so nothing is written with an old key from then on.
 * 3. Every value is re-encrypted, and the keyring is marked as settled.
 * 4. Each manager purges the old ciphertext from its database and then deletes the old keys.
 *
 * A new leader resumes an unsettled rotation, and a manager with unneeded keys resumes the purge.
 */
import * as z from "zod";
import { SkeinError } from "../../base/errors.ts";
import { keyId, keyIdOf } from "../ca/encryption-at-rest.ts";
import type { DataKey } from "../ca/files.ts";

const schema = z.object({
  generation: z.number().int().nonnegative(),
  /** The id of the key used for all writes. */
  current: z.string(),
  /** Whether some values may still be in plaintext or encrypted with an old key. */
  changing: z.boolean(),
});
export type DataKeyring = z.infer<typeof schema>;

/** Throws UNAVAILABLE for a format from a later version. */
export function parseRing(bytes: Uint8Array): DataKeyring {
  try {
    return schema.parse(JSON.parse(new TextDecoder().decode(bytes)));
  } catch (cause) {
    throw new SkeinError("unavailable", "failed to parse the swarm store's keyring", { cause });
  }
}

export const formatRing = (ring: DataKeyring): Uint8Array => new TextEncoder().encode(JSON.stringify(ring));

/** The generation of the next data key. A store without a ring has its first key, or none. */
export const nextGeneration = (ring: DataKeyring | undefined): number => (ring?.generation ?? 0) + 1;

/** The keyring after this key has been persisted on a quorum. */
export function changedTo({ generation, key }: DataKey): DataKeyring {
  return { generation, current: keyId(key), changing: true };
}

/** The keyring after every value has been re-encrypted. */
export const settled = (ring: DataKeyring): DataKeyring => ({ ...ring, changing: false });

/**
 * Whether a manager may need this key. A key of a later generation comes from a leader that is about to rotate.
 * Generations only increase, so a key that the keyring has skipped is never used.
 */
export function isNeeded({ generation, key }: DataKey, ring: DataKeyring | undefined): boolean {
  return !ring || ring.changing || generation > ring.generation || keyId(key) === ring.current;
}

/** The limit on keys from failed rotation attempts. The oldest are dropped first. */
const MAX_FUTURE = 16;

/** Drops the oldest future keys beyond the limit, preserving arrival order. */
export function bounded(keys: readonly DataKey[], ring: DataKeyring | undefined): DataKey[] {
  const generation = ring?.generation ?? 0;
  let surplus = keys.filter((key) => key.generation > generation).length - MAX_FUTURE;
  return keys.filter((key) => key.generation <= generation || surplus-- <= 0);
}

/** Whether this value needs to be re-encrypted. */
export const isStale = (value: Uint8Array, ring: DataKeyring): boolean => keyIdOf(value) !== ring.current;

/** The result of sending a new key to a manager: stored or unreachable. */
export type KeyringResponse = "kept" | "away";

/** Whether a quorum has stored the key. `responses` are from the voting members other than the leader. */
export function isSafe(responses: readonly KeyringResponse[]): boolean {
  const kept = 1 + responses.filter((response) => response === "kept").length;
  return kept > (responses.length + 1) / 2;
}
