/**
 * Delays the creation of a deleted `DOCKER-USER` until the host's rules have stopped changing. A firewall that reloads
 * deletes all chains, and later creates those of its configuration. If the chain is back by then, the reload fails, and
 * the operator's rules are lost. The delay opens nothing, because a new chain is empty.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { ForwardChain } from "../../kernel/netfilter/forward-policy.ts";

/**
 * How long the rules must stay unchanged. This is just under two drift polls, so that, counting the poll that notices
 * the change, the chain is back within two seconds.
 */
const QUIET_MS = 900;
/** The upper limit of the delay, because on some hosts the rules never stop changing. */
const MAX_DELAY_MS = 30_000;

export interface FirewallActivity {
  /** The number of changes that other programs have made to the firewall so far. */
  readonly changes: number;
  readonly isReloading: boolean;
  /**
   * Whether the daemon is starting. It then skips the quiet period: it has seen no deletion, and the systemd units that
   * are ordered after it expect the chain.
   */
  readonly isStarting: boolean;
}

interface Wait {
  readonly since: number;
  readonly changes: number;
  readonly changedAt: number;
}

export class UserChainDelay {
  readonly #clock: Clock;
  /** Each chain has its own wait: one that has been missing for long must not hasten one that was just deleted. */
  #waits = new Map<string, Wait>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isWaiting(): boolean {
    return this.#waits.size > 0;
  }

  /** Takes all FORWARD chains whose `DOCKER-USER` is missing. Returns those for which it should be created now. */
  due(missing: readonly ForwardChain[], { changes, isReloading, isStarting }: FirewallActivity): ForwardChain[] {
    const now = this.#clock.steady();
    const earlier = this.#waits;
    this.#waits = new Map();
    const due: ForwardChain[] = [];
    for (const chain of missing) {
      const key = `${chain.family} ${chain.isLegacy ? "legacy" : "nft"}`;
      const wait = earlier.get(key);
      const since = wait?.since ?? now;
      const changedAt = wait?.changes === changes ? wait.changedAt : now;
      const isQuiet = !isReloading && (isStarting || now - changedAt >= QUIET_MS);
      if (isQuiet || now - since >= MAX_DELAY_MS) due.push(chain);
      else this.#waits.set(key, { since, changes, changedAt });
    }
    return due;
  }

  /** Called when no chain is missing. */
  cancel(): void {
    this.#waits.clear();
  }
}
