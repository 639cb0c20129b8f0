/**
 * UDP packet encoding. A message or compound is compressed if that makes it smaller, checksummed if the receiver
 * supports it, and encrypted. The receiver reverses these steps; compound and compress messages may nest.
 */
import { crc32 } from "node:zlib";
import { portProbeMark } from "../../base/net/port-probe.ts";
import { ENCRYPTION_OVERHEAD, type Keyring } from "./crypto.ts";
import { lzwDecode, lzwEncode } from "./lzw.ts";
import { messageType, typed } from "./messages.ts";
import { bytesField, MsgReader, uintField } from "./msgpack.ts";

/** Overhead in bytes of a compound's header, and of each part. */
export const COMPOUND_HEAD = 2;
export const COMPOUND_PART = 2;
const MAX_PARTS = 255;
/** Below this size, compression saves less than its wrapper costs. */
const MIN_COMPRESS_BYTES = 128;
const MAX_NESTING = 4;
/** Maximum decompressed size of one UDP packet, summed over all parts. */
const MAX_EXPANDED = 1 << 20;
/** A 64 KiB packet cannot hold more useful messages than this; a compressed one could otherwise hold half a million. */
const MAX_MESSAGES = 4_096;
const ALGORITHM_LZW = 0;

/** Packs encoded messages into compound messages, each of which holds at most 255. */
export function encodeCompounds(messages: readonly Uint8Array[]): Buffer[] {
  const compounds: Buffer[] = [];
  for (let at = 0; at < messages.length; at += MAX_PARTS) {
    const parts = messages.slice(at, at + MAX_PARTS);
    const head = Buffer.alloc(COMPOUND_HEAD + COMPOUND_PART * parts.length);
    head[0] = messageType.compound;
    head[1] = parts.length;
    parts.forEach((part, i) => {
      head.writeUInt16BE(part.length, COMPOUND_HEAD + COMPOUND_PART * i);
    });
    compounds.push(Buffer.concat([head, ...parts]));
  }
  return compounds;
}

/** Splits a compound message into its parts. If it is incomplete, `truncated` is the number of parts that were lost. */
export function decodeCompound(bytes: Buffer): { parts: Buffer[]; truncated: number } {
  const count = bytes[1] ?? 0;
  let at = COMPOUND_HEAD + COMPOUND_PART * count;
  if (bytes.length < at) throw new RangeError("compound: truncated lengths");
  const parts: Buffer[] = [];
  for (let i = 0; i < count; i++) {
    const size = bytes.readUInt16BE(COMPOUND_HEAD + COMPOUND_PART * i);
    if (at + size > bytes.length) return { parts, truncated: count - i };
    parts.push(bytes.subarray(at, at + size));
    at += size;
  }
  return { parts, truncated: 0 };
}

export function encodeCompress(bytes: Uint8Array): Buffer {
  return typed(messageType.compress, { Algo: ALGORITHM_LZW, Buf: lzwEncode(bytes) });
}

/** The content of a compress message (type byte included), at most `limit` bytes. */
export function decodeCompress(bytes: Buffer, limit: number): Buffer {
  const map = new MsgReader(bytes, 1).struct();
  if (uintField(map, "Algo", 255) !== ALGORITHM_LZW) throw new RangeError("compress: unknown algorithm");
  return lzwDecode(bytesField(map, "Buf", bytes.length), limit);
}

export function encodeCrc(bytes: Uint8Array): Buffer {
  const head = Buffer.alloc(5, messageType.crc);
  head.writeUInt32BE(crc32(bytes), 1);
  return Buffer.concat([head, bytes]);
}

/** Encodes a message or compound for the wire. `checksum` is only for nodes that support protocol version 5. */
export function encodePacket(keyring: Keyring, message: Uint8Array, checksum: boolean): Buffer {
  let body = message;
  if (message.length >= MIN_COMPRESS_BYTES) {
    const compressed = encodeCompress(message);
    if (compressed.length < message.length) body = compressed;
  }
  return keyring.seal(checksum ? encodeCrc(body) : body);
}

/** Why bytes from the network were dropped. */
export type Drop = "undecryptable" | "label" | "crc" | "malformed" | "truncatedCompound" | "unknownType";

/**
 * Reverses `encodePacket` and passes each message to `accept`. Invalid data is reported to `dropped`; errors thrown by
 * `accept` count as malformed.
 */
export function decodePacket(
  keyring: Keyring,
  packet: Buffer,
  accept: (message: Buffer) => void,
  dropped: (reason: Drop) => void,
): void {
  if (packet[0] === messageType.label) {
    dropped("label");
    return;
  }
  const plain = keyring.open(packet);
  if (!plain || plain.length === 0) {
    // A port probe is no sign of a sender with other keys.
    if (packet.indexOf(portProbeMark) !== 0) dropped("undecryptable");
    return;
  }
  let body = plain;
  if (plain[0] === messageType.crc && plain.length >= 5) {
    body = plain.subarray(5);
    if (crc32(body) !== plain.readUInt32BE(1)) {
      dropped("crc");
      return;
    }
  }
  let budget = MAX_EXPANDED;
  let messages = 0;
  const walk = (message: Buffer, depth: number): void => {
    if (depth > MAX_NESTING) throw new RangeError("packet: nested too deep");
    if (message[0] === messageType.compound) {
      const { parts, truncated } = decodeCompound(message);
      if (truncated > 0) dropped("truncatedCompound");
      for (const part of parts) {
        if (messages > MAX_MESSAGES) return;
        guarded(part, depth + 1);
      }
    } else if (++messages > MAX_MESSAGES) {
      throw new RangeError("packet: too many messages");
    } else if (message[0] === messageType.compress) {
      const limit = budget;
      // A part that fails may have expanded up to the limit, so it uses up the budget.
      budget = 0;
      const inner = decodeCompress(message, limit);
      budget = limit - inner.length;
      walk(inner, depth + 1);
    } else if (message.length > 0) {
      accept(message);
    }
  };
  const guarded = (message: Buffer, depth: number): void => {
    try {
      walk(message, depth);
    } catch {
      dropped("malformed");
    }
  };
  guarded(body, 0);
}

/** Returns the payload capacity of a packet of `size` bytes, after the compound header and encryption overhead. */
export function packetCapacity(size: number): number {
  return size - COMPOUND_HEAD - ENCRYPTION_OVERHEAD;
}
