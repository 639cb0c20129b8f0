/**
 * Path MTU discovery between hosts. Each path is probed with ICMP echoes that have the DF bit set, when the peer
 * appears and periodically after that. Overlay networks use the smallest result, because oversized packets are dropped
 * silently. A host that does not respond to a small echo is ignored.
 */
import type { Clock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { largestPassing } from "../../base/net/packet-size.ts";

/** The minimum that every host can receive (RFC 791, RFC 8200). Smaller sizes are not probed. */
const minMtu = { 4: 576, 6: 1280 } as const;
const SMALL_BYTES = 100;
const TRIES = 3;
const FIRST_TIMEOUT_MS = 1_000;
/** A probe's timeout is a multiple of the small echo's round-trip time, with a lower bound. */
const slack = { factor: 4, leastMs: 150 } as const;
export const REPROBE_INTERVAL_MS = 2 * 60_000;

export interface Path {
  readonly host: string;
  /** The path MTU; undefined if the host does not respond. */
  readonly mtu: number | undefined;
}

export interface PathsOptions {
  /** Whether `host` responds in time to an echo of `size` bytes. */
  readonly echo: (host: string, size: number, timeoutMs: number) => Promise<boolean>;
  /** The MTU of this host's own device. */
  readonly deviceMtu: () => number;
  readonly clock: Clock;
  readonly log: Logger;
  /** Called when a path's MTU changed. */
  readonly changed: (path: Path) => void;
}

export class PathMtus {
  readonly #options: PathsOptions;
  readonly #known = new Map<string, { mtu: number | undefined; tried: number; at: number }>();
  readonly #trying = new Set<string>();
  #closed = false;

  constructor(options: PathsOptions) {
    this.#options = options;
  }

  /** Sets the current hosts. Probes new ones and those that are due, and forgets the others. */
  follow(hosts: readonly string[]): void {
    const { clock, deviceMtu, changed } = this.#options;
    const wanted = new Set(hosts);
    for (const host of [...this.#known.keys()]) {
      if (!wanted.has(host)) {
        this.#known.delete(host);
        changed({ host, mtu: undefined });
      }
    }
    for (const host of wanted) {
      const known = this.#known.get(host);
      if (this.#trying.has(host)) continue;
      if (known && known.tried === deviceMtu() && clock.steady() - known.at < REPROBE_INTERVAL_MS) continue;
      this.#trying.add(host);
      void this.#try(host).finally(() => this.#trying.delete(host));
    }
  }

  async #try(host: string): Promise<void> {
    const { clock, deviceMtu, changed, log } = this.#options;
    const tried = deviceMtu();
    let mtu: number | undefined;
    try {
      mtu = await this.#measure(host, tried);
    } catch (error) {
      log.warn("failed to probe the path MTU to a host", { host, error: messageOf(error) });
    }
    if (this.#closed) return;
    const before = this.#known.get(host);
    this.#known.set(host, { mtu, tried, at: clock.steady() });
    if (mtu !== undefined && mtu < tried && mtu !== before?.mtu) {
      log.warn("path MTU to a host is lower than expected", { host, expected: tried, mtu });
    }
    if (before?.mtu !== mtu) changed({ host, mtu });
  }

  async #measure(host: string, device: number): Promise<number | undefined> {
    const { echo, clock } = this.#options;
    const reaches = async (size: number, timeoutMs: number) => {
      for (let attempt = 0; attempt < TRIES && !this.#closed; attempt++) {
        if (await echo(host, size, timeoutMs)) return true;
      }
      return false;
    };
    const began = clock.steady();
    if (!(await reaches(SMALL_BYTES, FIRST_TIMEOUT_MS))) return undefined;
    const timeoutMs = Math.max(slack.leastMs, slack.factor * (clock.steady() - began));
    if (await reaches(device, timeoutMs)) return device;
    const low = minMtu[host.includes(":") ? 6 : 4];
    // If even the minimum fails, the problem is not the MTU.
    if (low >= device || !(await reaches(low, timeoutMs))) return undefined;
    return await largestPassing(low, device, (size) => reaches(size, timeoutMs));
  }

  /** Returns the smallest known path MTU. */
  smallest(): number {
    return Math.min(this.#options.deviceMtu(), ...this.list().map(({ mtu }) => mtu ?? Number.POSITIVE_INFINITY));
  }

  list(): Path[] {
    return [...this.#known].map(([host, { mtu }]) => ({ host, mtu }));
  }

  close(): void {
    this.#closed = true;
  }
}
