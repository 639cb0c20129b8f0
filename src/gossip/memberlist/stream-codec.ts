/**
 * TCP message framing: type byte 10, a 32-bit length and the encrypted body. The plaintext is a message, compressed
 * unless it is large. The five header bytes are authenticated with the body.
 */
import type { GossipStream } from "../types.ts";
import type { Keyring } from "./crypto.ts";
import { messageType } from "./messages.ts";
import { decodeCompress, encodeCompress } from "./packet.ts";

/** Maximum size of an encrypted body (memberlist's own limit), and of its decompressed content. */
const MAX_STREAM_BYTES = 20 << 20;
const MAX_EXPANDED_BYTES = 48 << 20;
const MAX_BYTES_PER_SENDER = 2 * MAX_STREAM_BYTES;
/** Messages up to this size bypass `StreamBudget`, because the limit on the number of streams bounds their memory. */
const SMALL_STREAM_BYTES = 256 << 10;
const HEAD_SIZE = 5;
/** Above this size, LZW costs more CPU time on both sides than it saves in transfer time. */
const MAX_COMPRESS_BYTES = 32 << 10;

/** A protocol violation on a stream. `reason` names the counter. */
export class StreamError extends Error {
  readonly reason: "streamPlain" | "streamTooLarge" | "streamUndecryptable" | "streamMalformed";

  constructor(reason: StreamError["reason"]) {
    super(`gossip stream refused: ${reason}`);
    this.reason = reason;
  }
}

/**
 * Limits the total memory of the large streams that are being read. Anyone can announce a large message without knowing
 * the encryption key, so each sender gets only a share of the budget, and small messages always pass.
 */
export class StreamBudget {
  #left: number;
  readonly #heldBySender = new Map<string, number>();

  constructor(bytes: number) {
    this.#left = bytes;
  }

  async hold<T>(sender: string, bytes: number, job: () => Promise<T>): Promise<T> {
    if (bytes <= SMALL_STREAM_BYTES) return job();
    const share = MAX_BYTES_PER_SENDER - (this.#heldBySender.get(sender) ?? 0);
    if (bytes > Math.min(this.#left, share)) throw new StreamError("streamTooLarge");
    this.#charge(sender, bytes);
    try {
      return await job();
    } finally {
      this.#charge(sender, -bytes);
    }
  }

  #charge(sender: string, bytes: number): void {
    this.#left -= bytes;
    const held = (this.#heldBySender.get(sender) ?? 0) + bytes;
    if (held > 0) this.#heldBySender.set(sender, held);
    else this.#heldBySender.delete(sender);
  }
}

export function encodeStream(keyring: Keyring, message: Uint8Array): Buffer {
  const body = message.length <= MAX_COMPRESS_BYTES ? encodeCompress(message) : message;
  const head = Buffer.alloc(HEAD_SIZE, messageType.encrypt);
  // The header is authenticated, so the ciphertext length must be computed before encrypting.
  head.writeUInt32BE(body.length + 29, 1);
  return Buffer.concat([head, keyring.seal(body, head)]);
}

export function decodeStream(keyring: Keyring, head: Buffer, ciphertext: Buffer): Buffer {
  const plain = keyring.open(ciphertext, head);
  if (!plain || plain.length === 0) throw new StreamError("streamUndecryptable");
  if (plain[0] !== messageType.compress) return plain;
  try {
    return decodeCompress(plain, MAX_EXPANDED_BYTES);
  } catch {
    throw new StreamError("streamMalformed");
  }
}

/** Reads, decrypts and decompresses one message. `sender` is the address of an inbound stream. */
export async function readStream(
  stream: GossipStream,
  keyring: Keyring,
  budget: StreamBudget,
  sender = "",
): Promise<Buffer> {
  const head = await stream.read(HEAD_SIZE);
  if (head[0] !== messageType.encrypt) throw new StreamError("streamPlain");
  const length = head.readUInt32BE(1);
  if (length > MAX_STREAM_BYTES) throw new StreamError("streamTooLarge");
  return budget.hold(sender, length, async () => decodeStream(keyring, head, await stream.read(length)));
}

export function writeStream(stream: GossipStream, keyring: Keyring, message: Uint8Array): Promise<void> {
  return stream.write(encodeStream(keyring, message));
}
