/** Docker's rules for gossip encryption keys. */
import { createHash } from "node:crypto";
import { invalid } from "../base/errors.ts";
import type { GossipKey } from "./types.ts";

/** A swarm's keyring has three keys: the previous, the primary and the next. */
const MAX_KEYS = 3;

/**
 * Returns the keyring in memberlist's order. The second oldest key is the primary, so nodes that are one rotation apart
 * in either direction can still decrypt each other's messages.
 */
export function keyRing(keys: readonly GossipKey[]): Uint8Array[] {
  if (keys.length === 0 || keys.length > MAX_KEYS) throw invalid(`invalid number of gossip keys: ${keys.length}`);
  for (const { key } of keys) {
    if (![16, 24, 32].includes(key.length)) throw invalid(`invalid gossip key size: ${key.length}`);
  }
  const [first, second, ...rest] = byAge(keys).map(({ key }) => key);
  return [second, first, ...rest].filter((key) => key !== undefined);
}

const byAge = (keys: readonly GossipKey[]): GossipKey[] =>
  keys.toSorted((a, b) => (a.lamportTime < b.lamportTime ? -1 : a.lamportTime > b.lamportTime ? 1 : 0));

/** A description of a key that is safe to display. */
export interface KeyId {
  /** A fingerprint that is the same on every node and does not reveal the key. */
  readonly id: string;
  readonly lamportTime: bigint;
  /** True for the primary key, which encrypts. The others only decrypt. */
  readonly sends: boolean;
}

export function keyIds(keys: readonly GossipKey[]): KeyId[] {
  return byAge(keys).map(({ key, lamportTime }, index, all) => ({
    id: createHash("sha256").update("skein key id").update(key).digest("hex").slice(0, 8),
    lamportTime,
    sends: index === Math.min(1, all.length - 1),
  }));
}
