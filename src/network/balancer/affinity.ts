/**
 * Client affinity (`skein.balance=client`): which task a client address gets. Pure.
 *
 * An address hashes to one of a fixed number of buckets, and each bucket belongs to the task with the highest score for
 * it (rendezvous hashing). The result depends only on the set of tasks, so all hosts agree without coordination, and a
 * task that comes or goes moves only its own buckets. Tasks are scored by slot, so a replacement inherits the clients
 * of its predecessor. Every version of Skein must compute the same result.
 *
 * With more than about 100 tasks, each has so few buckets that the shares become uneven.
 */
import { crc32 } from "node:zlib";
import { familyOf, toBytes } from "../../kernel/sockets/inet.ts";
import type { NamedTask } from "./types.ts";

const BUCKETS = 1024;
const SEED = 0x534b;

/** The nftables expression for a packet's bucket. `bucketOf` computes the same. */
export const BUCKET_OF_PACKET = `jhash ip saddr mod ${BUCKETS} seed ${SEED}`;

const rotate = (word: number, by: number): number => (word << by) | (word >>> (32 - by));

/** Bob Jenkins's lookup3 hash of four bytes. */
function jhash(word: number, seed: number): number {
  let b = (0xdeadbeef + 4 + seed) | 0;
  let a = (b + word) | 0;
  let c = b;
  for (const by of [14, 11, 25, 16, 4, 14, 24]) [a, b, c] = [b, ((c ^ b) - rotate(b, by)) | 0, a];
  return b >>> 0;
}

/**
 * Returns the bucket of a client address. The result must match the kernel's only for IPv4: the mesh proxies IPv6
 * clients, and a container is identified by its IPv4 address.
 */
export function bucketOf(client: string): number {
  const bytes = toBytes(client.split("%")[0] ?? "");
  const word = familyOf(client) === 4 ? bytes.readInt32LE() : crc32(bytes);
  return Math.floor((jhash(word, SEED) * BUCKETS) / 2 ** 32);
}

/** MurmurHash3's finalizer. */
function mix(word: number): number {
  const first = Math.imul(word ^ (word >>> 16), 0x85ebca6b);
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35);
  return (second ^ (second >>> 16)) >>> 0;
}

/**
 * Returns a function that maps a bucket to its task. Two tasks of one slot, as during an update, are ranked by name.
 */
function ownerAmong<T extends NamedTask>(tasks: readonly T[]): (bucket: number) => T | undefined {
  const ranked = tasks.toSorted((a, b) => (a.task < b.task ? -1 : 1));
  const seeds = ranked.map(({ task }) => mix(crc32(task.replace(/\.[^.]*$/, ""))));
  return (bucket) => {
    const salt = mix(bucket + 1);
    let best = 0;
    let highest = -1;
    seeds.forEach((seed, index) => {
      const score = mix(seed ^ salt);
      if (score <= highest) return;
      best = index;
      highest = score;
    });
    return ranked[best];
  };
}

/** Returns the task that serves a client address, or undefined if there are no tasks. */
export const taskForClient = <T extends NamedTask>(tasks: readonly T[], client: string): T | undefined =>
  ownerAmong(tasks)(bucketOf(client));

/** The address of each bucket's task. */
export function bucketOwners(tasks: readonly NamedTask[]): string[] {
  const ownerOf = ownerAmong(tasks);
  return Array.from({ length: BUCKETS }, (_, bucket) => ownerOf(bucket)?.address ?? "");
}

/**
 * Returns the substitute address of a client from the ingress subnet. The host must SNAT such clients before
 * ingress_sbox can hash them. Replacing only the first byte keeps them distinct, and moves them into reserved address
 * space.
 */
export const standIn = (addressOrSubnet: string): string => addressOrSubnet.replace(/^\d+/, "240");
export const STAND_IN_OF_PACKET = "ip saddr and 0.255.255.255 or 240.0.0.0";
