/**
 * An order-independent, incrementally updated hash of a set of strings. It detects accidental differences and is not
 * cryptographic.
 */
import { crc32 } from "node:zlib";

export const withText = (digest: number, text: string): number => (digest + hashOf(text)) >>> 0;

export const withoutText = (digest: number, text: string): number => (digest - hashOf(text)) >>> 0;

/** A CRC alone is linear, so differences would cancel out too often. MurmurHash3's finalizer mixes the result. */
function hashOf(text: string): number {
  let hash = crc32(text);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}
