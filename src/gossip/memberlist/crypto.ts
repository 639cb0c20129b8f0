/**
 * AES-GCM encryption of packets and streams. The first key encrypts, and any key may decrypt.
 * Layout: version byte, 12-byte nonce, ciphertext, 16-byte tag.
 */
import { createCipheriv, createDecipheriv, createSecretKey, type KeyObject, randomFillSync } from "node:crypto";

const NONCE_SIZE = 12;
const TAG_SIZE = 16;
/**
 * Encryption version 1, without padding. memberlist's padded version 0 has not been sent since 2014 and is rejected:
 * the version byte of a packet is not authenticated, so an attacker could change it to 0 to truncate the plaintext.
 */
const UNPADDED = 1;

/** Bytes that encryption adds. */
export const ENCRYPTION_OVERHEAD = 1 + NONCE_SIZE + TAG_SIZE;

/** A prepared key. Creating a cipher from raw bytes takes four times as long. */
interface Key {
  readonly algorithm: "aes-128-gcm" | "aes-192-gcm" | "aes-256-gcm";
  readonly object: KeyObject;
}

/** The keys of the cluster; the first is used to send. */
export class Keyring {
  #keys: readonly Key[];

  constructor(keys: readonly Uint8Array[]) {
    this.#keys = checked(keys);
  }

  replace(keys: readonly Uint8Array[]): void {
    this.#keys = checked(keys);
  }

  /** Encrypts with the primary key. `nonce` is given by tests only. */
  seal(plain: Uint8Array, aad: Uint8Array = new Uint8Array(), nonce: Uint8Array = freshNonce()): Buffer {
    const [key] = this.#keys;
    if (!key) throw new RangeError("gossip: no encryption key");
    const cipher = createCipheriv(key.algorithm, key.object, nonce);
    cipher.setAAD(aad);
    const body = cipher.update(plain);
    return Buffer.concat([Uint8Array.of(UNPADDED), nonce, body, cipher.final(), cipher.getAuthTag()]);
  }

  /** Tries each key. Returns undefined if none decrypts the message or the layout is invalid. */
  open(sealed: Buffer, aad: Uint8Array = new Uint8Array()): Buffer | undefined {
    if (sealed[0] !== UNPADDED || sealed.length < ENCRYPTION_OVERHEAD) return undefined;
    for (const key of this.#keys) {
      const plain = openWith(key, sealed, aad);
      if (plain) return plain;
    }
    return undefined;
  }
}

const nonces = Buffer.alloc(256 * NONCE_SIZE);
let noncesUsed = nonces.length;

/**
 * Returns a random nonce. Nonces are generated in batches, because one call to the generator costs as much as
 * encrypting a packet.
 */
function freshNonce(): Uint8Array {
  if (noncesUsed === nonces.length) {
    randomFillSync(nonces);
    noncesUsed = 0;
  }
  noncesUsed += NONCE_SIZE;
  return nonces.subarray(noncesUsed - NONCE_SIZE, noncesUsed);
}

function checked(keys: readonly Uint8Array[]): readonly Key[] {
  if (keys.length === 0) throw new RangeError("gossip: no encryption key");
  return keys.map((key) => ({ algorithm: algorithm(key), object: createSecretKey(Uint8Array.from(key)) }));
}

function algorithm(key: Uint8Array): Key["algorithm"] {
  switch (key.length) {
    case 16:
      return "aes-128-gcm";
    case 24:
      return "aes-192-gcm";
    case 32:
      return "aes-256-gcm";
    default:
      throw new RangeError("gossip: an encryption key must be 16, 24 or 32 bytes long");
  }
}

function openWith(key: Key, sealed: Buffer, aad: Uint8Array): Buffer | undefined {
  const nonce = sealed.subarray(1, 1 + NONCE_SIZE);
  const decipher = createDecipheriv(key.algorithm, key.object, nonce, { authTagLength: TAG_SIZE });
  decipher.setAAD(aad);
  decipher.setAuthTag(sealed.subarray(sealed.length - TAG_SIZE));
  const plain = decipher.update(sealed.subarray(1 + NONCE_SIZE, sealed.length - TAG_SIZE));
  try {
    decipher.final();
    return plain;
  } catch {
    return undefined;
  }
}
