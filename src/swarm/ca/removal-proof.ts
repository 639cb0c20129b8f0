/**
 * Lets a removed node and its managers recognize each other when neither accepts the other's certificate, as after a CA
 * rotation. The node gives the managers a removal key with each session, and they keep it when they remove the node.
 */
import { createHmac, createPrivateKey } from "node:crypto";
import { isSameSecret } from "../../base/constant-time.ts";

export const REMOVAL_KEY_BYTES = 32;

type Sender = "node" | "manager";

/** Each certificate has a new key, so a CA rotation also replaces the removal keys that a former manager knows. */
export function removalKeyOf(keyPem: string): Uint8Array {
  const { d: secret } = createPrivateKey(keyPem).export({ format: "jwk" });
  if (!secret) throw new Error("the node's key has no private part");
  return createHmac("sha256", secret).update("skein removal key").digest();
}

export const removalProof = (key: Uint8Array, sender: Sender, nonce: Uint8Array): string =>
  createHmac("sha256", key).update(`${sender}\0`).update(nonce).digest("hex");

export const isRemovalProof = (proof: string, key: Uint8Array, sender: Sender, nonce: Uint8Array): boolean =>
  key.length === REMOVAL_KEY_BYTES && isSameSecret(proof, removalProof(key, sender, nonce));
