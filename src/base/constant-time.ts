import { timingSafeEqual } from "node:crypto";

/** Compares what only some may know in constant time. Nothing is like nothing. */
export function isSameSecret(a: string, b: string): boolean {
  const [one, other] = [Buffer.from(a), Buffer.from(b)];
  return one.length > 0 && one.length === other.length && timingSafeEqual(one, other);
}
