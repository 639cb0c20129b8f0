/** Wrong passwords from one address: after some of them it has to wait. Names are not locked, or anybody could lock anyone out. */
import type { Clock } from "../../base/time/clock.ts";
import { SkeinError } from "../../base/errors.ts";

const ALLOWED = 10;
const WINDOW_MS = 10 * 60_000;
const MAX_KNOWN = 10_000;

/** A household or a server has a whole /64 of IPv6. */
export const networkOf = (address: string): string =>
  address.includes(":") ? address.split(":").slice(0, 4).join(":") : address;

export class LoginRateLimiter {
  readonly #clock: Clock;
  readonly #wrong = new Map<string, { count: number; readonly until: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Throws where it is to wait. */
  check(from: string): void {
    const known = this.#wrong.get(networkOf(from));
    const left = (known?.until ?? 0) - this.#clock.steady();
    if (!known || left <= 0 || known.count < ALLOWED) return;
    throw new SkeinError("unavailable", `too many wrong passwords: try again in ${Math.ceil(left / 60_000)} min`);
  }

  failed(from: string): void {
    const now = this.#clock.steady();
    for (const [key, { until }] of this.#wrong) if (until <= now) this.#wrong.delete(key);
    const key = networkOf(from);
    const known = this.#wrong.get(key);
    if (known) known.count++;
    else if (this.#wrong.size < MAX_KNOWN) this.#wrong.set(key, { count: 1, until: now + WINDOW_MS });
  }

  clear(from: string): void {
    this.#wrong.delete(networkOf(from));
  }
}
