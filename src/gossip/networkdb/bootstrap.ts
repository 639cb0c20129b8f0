/**
 * Joins the cluster: retries the bootstrap addresses until one responds, then monitors them. An address without an
 * active node is retried periodically, so that a partition heals even when both sides have forgotten each other.
 */

import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import { hostPort } from "../memberlist/address.ts";

export interface BootstrapDeps {
  readonly clock: Clock;
  readonly log: Logger;
  readonly defaultPort: number;
  readonly isSelf: (host: string, port: number) => boolean;
  /** Is there an active node at this address? */
  readonly isActive: (host: string, port: number) => boolean;
  readonly join: (host: string, port: number) => Promise<void>;
}

interface Target {
  readonly host: string;
  readonly port: number;
  busy: boolean;
}

/** Without peers, retry every second at first, then every five seconds. Docker waits a minute between attempts. */
const EAGER_ATTEMPTS = 30;
const BACKOFF_TICKS = 5;
/** Retry interval for addresses without an active node, once this node is in a cluster. */
const WATCH_TICKS = 15;

export class Bootstrap {
  readonly #deps: BootstrapDeps;
  #targets: Target[] = [];
  #ticks = 0;
  /** The number of ticks in which none of the addresses had an active node. */
  #alone = 0;

  constructor(deps: BootstrapDeps) {
    this.#deps = deps;
  }

  set(addresses: readonly string[]): void {
    const { defaultPort, isSelf } = this.#deps;
    const old = this.#targets;
    this.#targets = addresses
      .map((address) => hostPort(address, defaultPort))
      .filter(({ host, port }) => !isSelf(host, port))
      .map(({ host, port }) => {
        return old.find((target) => target.host === host && target.port === port) ?? { host, port, busy: false };
      });
    if (this.#targets.every((target) => old.includes(target))) return;
    this.#alone = 0;
    this.#try();
  }

  /** Called every second. */
  tick(): void {
    this.#ticks++;
    const missing = this.#missing();
    if (missing.length === 0) return;
    if (missing.length < this.#targets.length) {
      this.#alone = 0;
      if (this.#ticks % WATCH_TICKS === 0) this.#try();
      return;
    }
    this.#alone++;
    if (this.#alone <= EAGER_ATTEMPTS || this.#ticks % BACKOFF_TICKS === 0) this.#try();
  }

  #missing(): Target[] {
    return this.#targets.filter((target) => !this.#deps.isActive(target.host, target.port));
  }

  #try(): void {
    for (const target of this.#missing()) {
      if (target.busy) continue;
      target.busy = true;
      this.#deps
        .join(target.host, target.port)
        .catch((error) =>
          this.#deps.log.debug("gossip bootstrap failed", { address: target.host, error: messageOf(error) }),
        )
        .finally(() => {
          target.busy = false;
        });
    }
  }
}
