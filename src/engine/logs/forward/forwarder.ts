/**
 * Sends one container's log to its receiver. It reads the log's files, as `docker logs` does, so nothing waits in memory,
 * and a receiver that is away is tried again for as long as it takes.
 *
 *   files ──▶ tail ──▶ driver ──▶ link ──▶ receiver
 *                ▲                  │
 *                └── settled ◀──────┘ confirmed, or in its hands for a while
 *
 * Each line is sent at least once: after a broken connection, and after the end of the daemon, it goes on behind the last
 * line that is settled.
 */
import { deferred, Emitter } from "../../../base/async.ts";
import { type Clock, sleep } from "../../../base/time/clock.ts";
import { messageOf } from "../../../base/errors.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../../base/storage/file.ts";
import type { Logger } from "../../../base/log.ts";
import { backoffDelay } from "../../../base/time/backoff.ts";
import type { FollowNotifier } from "../follow-notifier.ts";
import { type ReceiverLink, openLink, withinMs } from "./connection.ts";
import { PartialLines } from "./partial-lines.ts";
import { type LogPosition, type Spot, Tail } from "./tail.ts";
import type { LogConfig, LogDriver, LogFacts, Sink } from "./types.ts";

/** After so long without trouble a receiver has read what its kernel took, ms. */
const SETTLES_MS = 2_000;
/** A write that takes longer says that the receiver is behind, ms. */
const SLOW_MS = 100;
const LINES = 10_000;

export interface ForwarderOptions {
  /** The log's current file. */
  readonly path: string;
  readonly growth: FollowNotifier;
  readonly driver: LogDriver;
  readonly config: LogConfig;
  readonly facts: () => LogFacts;
  readonly clock: Clock;
  readonly log: Logger;
}

interface Sent {
  readonly spot: Spot;
  readonly at: number;
}

export class LogForwarder implements Disposable {
  /** Something was sent, or the receiver came or went. */
  readonly changes = new Emitter<void>();
  readonly #options: ForwarderOptions;
  readonly #sink: Sink;
  readonly #tail: Tail;
  readonly #stop = new AbortController();
  readonly #empty = deferred<void>();
  #pieces = new PartialLines();
  #link: { readonly link: ReceiverLink; readonly since: number } | undefined;
  /** Sent, and perhaps not received. */
  #sent: Sent[] = [];
  #settled: Spot | undefined;
  #cancelSettling: (() => void) | undefined;
  #failures = 0;
  #away = false;
  #missed = 0;
  #leaving = false;

  constructor(options: ForwarderOptions) {
    this.#options = options;
    this.#sink = options.driver.open(options.config);
    this.#tail = new Tail(options.path, options.growth);
    void this.#run();
  }

  get facts(): LogFacts {
    return this.#options.facts();
  }

  get config(): LogConfig {
    return this.#options.config;
  }

  /**
   * Whether the log's oldest file may go. With `mode=blocking` the process waits instead until its lines are sent; without a
   * mode it waits for a receiver that is slow, and not for one that is away.
   */
  mayRotate(size: number, maxFiles: number): boolean {
    const mode = this.#options.config.mode ?? "";
    if (mode === "non-blocking" || (mode === "" && this.#away)) return true;
    const { turn, at } = this.#tail.spot;
    const { turns } = this.#options.growth;
    return turn > turns + 1 - maxFiles || (turn === turns && at >= size);
  }

  /** The container is gone, its files are here now. Resolves when all is sent. */
  leave(path: string): Promise<void> {
    this.#tail.path = path;
    this.#leaving = true;
    this.#options.growth.tell();
    return this.#empty.promise;
  }

  /** Whether a log whose last file has this size is sent to its end, and nothing of it may have been lost on its way. */
  hasSent(size: number): boolean {
    const { turns } = this.#options.growth;
    if (turns === 0 && size === 0) return true;
    return this.#settled?.turn === turns && this.#settled.at >= size;
  }

  [Symbol.dispose](): void {
    if (this.#stop.signal.aborted) return;
    this.#cancelSettling?.();
    this.#settle();
    this.#stop.abort();
    this.#cancelSettling?.();
    this.#unlink();
    this.changes.emit();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      try {
        if (this.#settled) await this.#next();
        else {
          await this.#tail.find(this.#stored());
          this.#settled = this.#tail.spot;
        }
      } catch (error) {
        // The pause after it ends with the forwarder.
        if (!signal.aborted) await this.#failed(error).catch(() => {});
      }
    }
    this.#tail.close();
  }

  async #next(): Promise<void> {
    const { growth, facts, clock, log } = this.#options;
    const lost = this.#link?.link.lost;
    if (lost?.aborted) {
      this.#unlink();
      // What it had is lost with it, perhaps.
      if (this.#sent.length > 0) throw lost.reason;
    }
    const { told } = growth;
    const entries = await this.#tail.take(Math.min(LINES, this.#sink.lines ?? LINES));
    this.#tellMissed();
    if (entries.length === 0) {
      if (this.#leaving && this.#sent.length === 0) this.#empty.resolve();
      if (growth.told === told) await growth.next(this.#stop.signal);
      return;
    }
    const link = await this.#connected();
    const lines = entries.map((entry) => this.#pieces.line(entry));
    const packet = this.#sink.encode(lines, facts());
    const began = clock.steady();
    const sending = link.send(packet);
    const large = await (this.#sink.writeMs ? withinMs(this.#sink.writeMs, sending) : sending);
    if (large > 0) log.warn("log lines were dropped: too large for a datagram", { lines: large });
    if (this.#stop.signal.aborted) return;
    const now = clock.steady();
    const { spot } = this.#tail;
    if (packet.confirmed) this.#settledAt(spot);
    else {
      // What went before may wait at the receiver, too.
      if (now - began > SLOW_MS) this.#sent = this.#sent.map((each) => ({ ...each, at: now }));
      this.#sent.push({ spot, at: now });
    }
    this.#cancelSettling ??= clock.after(SETTLES_MS / 2, () => this.#settle());
    this.changes.emit();
  }

  async #connected(): Promise<ReceiverLink> {
    const { clock, growth } = this.#options;
    const { renewMs } = this.#sink;
    if (this.#link && renewMs !== undefined && clock.steady() - this.#link.since > renewMs) this.#unlink();
    if (!this.#link) {
      const link = await openLink(this.#sink.target(), this.#stop.signal);
      if (this.#stop.signal.aborted) {
        link[Symbol.dispose]();
        this.#stop.signal.throwIfAborted();
      }
      // Who waits for lines looks after it, too.
      link.lost.addEventListener("abort", () => growth.tell());
      this.#link = { link, since: clock.steady() };
    }
    return this.#link.link;
  }

  #unlink(): void {
    this.#link?.link[Symbol.dispose]();
    this.#link = undefined;
  }

  /** Goes back to what is settled, and waits before the next attempt. */
  async #failed(error: unknown): Promise<void> {
    const { clock, log } = this.#options;
    const { retry } = this.#sink;
    this.#unlink();
    this.#sent = [];
    this.#pieces = new PartialLines();
    if (this.#settled) this.#tail.seek(this.#settled);
    if (!this.#away) log.warn("a log receiver is away: lines wait in the log's files", { error: messageOf(error) });
    this.#away = true;
    this.changes.emit();
    if (++this.#failures > retry.most) {
      log.warn("log lines were dropped: their receiver was tried as often as its options allow", {
        tries: this.#failures,
      });
      this.#tail.skip();
      this.#settledAt(this.#tail.spot);
      this.#failures = 0;
      return;
    }
    const pause = backoffDelay({ firstMs: retry.first, maxMs: retry.longest, factor: 1.5 }, this.#failures - 1);
    await sleep(clock, pause, this.#stop.signal);
  }

  #settle(): void {
    const { clock } = this.#options;
    this.#cancelSettling = undefined;
    const before = clock.steady() - SETTLES_MS;
    const count = this.#sent.findLastIndex(({ at }) => at <= before) + 1;
    const last = this.#sent[count - 1];
    this.#sent.splice(0, count);
    if (last) this.#settledAt(last.spot);
    if (this.#settled) this.#store(this.#settled);
    if (this.#sent.length > 0) this.#cancelSettling = clock.after(SETTLES_MS / 2, () => this.#settle());
    // Somebody may wait for the last of it.
    else if (this.#leaving) this.#options.growth.tell();
  }

  #settledAt(spot: Spot): void {
    this.#settled = spot;
    this.#failures = 0;
    if (!this.#away) return;
    this.#away = false;
    this.#options.log.info("a log receiver is back");
  }

  #tellMissed(): void {
    if (this.#tail.missed === this.#missed) return;
    this.#options.log.warn("log lines were dropped: their files were rotated away before they were sent", {
      files: this.#tail.missed - this.#missed,
    });
    this.#missed = this.#tail.missed;
  }

  #stored(): LogPosition | undefined {
    try {
      const value: unknown = JSON.parse(readFileIfAny(markPath(this.#tail.path)) ?? "null");
      if (typeof value !== "object" || value === null || !("file" in value) || !("at" in value)) return undefined;
      const { file, at } = value;
      return typeof file === "string" && typeof at === "number" ? { file, at } : undefined;
    } catch {
      // Sent once more is better than not at all.
      return undefined;
    }
  }

  #store({ file, at }: LogPosition): void {
    if (file === "") return;
    try {
      writeFileAtomicNoSync(markPath(this.#tail.path), JSON.stringify({ file, at }));
    } catch (error) {
      this.#options.log.debug("a log's mark could not be written: lines may be sent again", { error });
    }
  }
}

/** Where it is kept how far a log is sent. */
export const markPath = (path: string): string => `${path}.sent`;
