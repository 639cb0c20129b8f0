/** SwarmKit's `MaybeEncryptedRecord`, which wraps Raft entries, snapshots and the data key. */
import { randomBytes } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { xsalsa20poly1305 } from "@noble/ciphers/salsa.js";
import { MaybeEncryptedRecord_Algorithm, MaybeEncryptedRecordSchema } from "#proto/docker/swarmkit/types_pb.js";
import { invalid, notImplemented } from "../../../base/errors.ts";

const NONCE_BYTES = 24;
const { NONE, SECRETBOX_SALSA20_POLY1305, FERNET_AES_128_CBC } = MaybeEncryptedRecord_Algorithm;

/** Tries each key, because during a rotation of the data key the log has records under both the old and the new key. */
export function decryptEnvelope(envelope: Uint8Array, keys: readonly Uint8Array[]): Uint8Array {
  const { algorithm, data, nonce } = fromBinary(MaybeEncryptedRecordSchema, envelope);
  if (algorithm === NONE) return data;
  if (algorithm === FERNET_AES_128_CBC) throw notImplemented("swarms in FIPS mode (Fernet encryption)");
  if (algorithm !== SECRETBOX_SALSA20_POLY1305) throw invalid(`unknown encryption algorithm ${algorithm}`);
  for (const key of keys) {
    try {
      return xsalsa20poly1305(key, nonce).decrypt(data);
    } catch {
      // The next key may fit.
    }
  }
  throw invalid("it cannot be decrypted with this node's keys");
}

/** Without a key, the envelope holds plaintext. */
export function encryptEnvelope(plain: Uint8Array, key: Uint8Array | undefined): Uint8Array {
  const nonce = randomBytes(NONCE_BYTES);
  const fields = key
    ? { algorithm: SECRETBOX_SALSA20_POLY1305, nonce, data: xsalsa20poly1305(key, nonce).encrypt(plain) }
    : { data: plain };
  return toBinary(MaybeEncryptedRecordSchema, create(MaybeEncryptedRecordSchema, fields));
}
