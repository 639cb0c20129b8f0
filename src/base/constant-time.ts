import { timingSafeEqual } from "node:crypto";

/** Compares two secrets in constant time. An empty secret never matches. */
export function isSameSecret(a: string, b: string): boolean {
  const [one, other] = [Buffer.from(a), Buffer.from(b)];
  return one.length > 0 && one.length === other.length && timingSafeEqual(one, other);
}
