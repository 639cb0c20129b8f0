/**
 * Rate-limits failed sign-ins per client address. Accounts are not locked, since that would let an attacker lock out
 * any user.
 */
import { formatSubnet, parseIp, subnetOf } from "../../base/net/address.ts";
import type { Clock } from "../../base/time/clock.ts";
import { SkeinError } from "../../base/errors.ts";

const MAX_FAILURES = 10;
const WINDOW_MS = 10 * 60_000;
const MAX_ADDRESSES = 10_000;

/** Returns the rate limit key. IPv6 clients are grouped by /64, because a household or server controls a whole one. */
export function networkOf(address: string): string {
  const plain = address.replace(/^::ffff:(?=\d+\.)|%.*$/, "");
  const ip = parseIp(plain);
  return ip?.family === 6 ? formatSubnet(subnetOf(ip, 64)) : plain;
}

export class LoginRateLimiter {
  readonly #clock: Clock;
  readonly #failures = new Map<string, { accounts: string[]; readonly until: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Throws if the address has exceeded the limit. */
  check(from: string): void {
    const known = this.#failures.get(networkOf(from));
    const left = (known?.until ?? 0) - this.#clock.steady();
    if (!known || left <= 0 || known.accounts.length < MAX_FAILURES) return;
    throw new SkeinError("unavailable", `too many wrong passwords: try again in ${Math.ceil(left / 60_000)} min`);
  }

  /** Records a failed sign-in. `account` is empty for an unknown name. */
  failed(from: string, account = ""): void {
    const now = this.#clock.steady();
    for (const [key, { until }] of this.#failures) if (until <= now) this.#failures.delete(key);
    const key = networkOf(from);
    const known = this.#failures.get(key);
    if (known) known.accounts.push(account);
    else if (this.#failures.size < MAX_ADDRESSES)
      this.#failures.set(key, { accounts: [account], until: now + WINDOW_MS });
  }

  /**
   * Forgets the address's failures for this account only. Otherwise a user could reset the limit by signing in between
   * guesses at another user's password.
   */
  clear(from: string, account: string): void {
    const known = this.#failures.get(networkOf(from));
    if (known) known.accounts = known.accounts.filter((name) => name !== account);
    if (known?.accounts.length === 0) this.#failures.delete(networkOf(from));
  }
}
