/** A number that stands for a set of texts, whatever their order, and is kept up as they come and go. Against chance, not malice. */
import { crc32 } from "node:zlib";

export const withText = (digest: number, text: string): number => (digest + hashOf(text)) >>> 0;

export const withoutText = (digest: number, text: string): number => (digest - hashOf(text)) >>> 0;

/** A CRC alone is linear: what two texts lack, another two would too often make up for. Mixed as MurmurHash3 ends. */
function hashOf(text: string): number {
  let hash = crc32(text);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}
