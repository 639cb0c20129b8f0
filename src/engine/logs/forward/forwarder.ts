/**
 * Forwards one container's log to its receiver. It reads the log files, as `docker logs` does, so nothing is queued in
 * memory. An unreachable receiver is retried with exponential backoff, by default indefinitely.
 *
 *   files ──▶ tail ──▶ driver ──▶ link ──▶ receiver
 *                ▲                  │
 *                └── settled ◀──────┘ acknowledged, or no error for a while
 *
 * Delivery is at least once: after a broken connection or a daemon restart, sending resumes after the last settled
 * line.
 */
import { Emitter } from "../../../base/async.ts";
import { type Clock, sleep } from "../../../base/time/clock.ts";
import { messageOf } from "../../../base/errors.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../../base/storage/file.ts";
import type { Logger } from "../../../base/log.ts";
import { backoffDelay } from "../../../base/time/backoff.ts";
import type { FollowNotifier } from "../follow-notifier.ts";
import { type ReceiverLink, openLink, withinMs } from "./connection.ts";
import { PartialLines } from "./partial-lines.ts";
import { type LogPosition, type TailPosition, Tail } from "./tail.ts";
import type { LogConfig, LogDriver, LogFacts, Sink } from "./types.ts";

/** Unacknowledged data counts as received (settled) after this long without an error. */
const SETTLES_MS = 2_000;
/** A write that takes longer than this indicates that the receiver is lagging. */
const SLOW_MS = 100;
const LINES = 10_000;

export interface ForwarderOptions {
  /** The log's current file. */
  readonly path: string;
  readonly notifier: FollowNotifier;
  readonly driver: LogDriver;
  readonly config: LogConfig;
  readonly facts: () => LogFacts;
  readonly clock: Clock;
  readonly log: Logger;
}

interface Sent {
  readonly spot: TailPosition;
  readonly at: number;
}

export class LogForwarder implements Disposable {
  /** Emits when lines were sent, the receiver became unreachable, or the forwarder stopped. */
  readonly changes = new Emitter<void>();
  readonly #options: ForwarderOptions;
  readonly #sink: Sink;
  readonly #tail: Tail;
  readonly #stop = new AbortController();
  readonly #empty = Promise.withResolvers<void>();
  #pieces = new PartialLines();
  #link: { readonly link: ReceiverLink; readonly since: number } | undefined;
  /** Batches that were sent but may not have been received. */
  #sent: Sent[] = [];
  #settled: TailPosition | undefined;
  #cancelSettling: (() => void) | undefined;
  #failures = 0;
  #isUnreachable = false;
  #missed = 0;
  #leaving = false;

  constructor(options: ForwarderOptions) {
    this.#options = options;
    this.#sink = options.driver.open(options.config);
    this.#tail = new Tail(options.path, options.notifier);
    void this.#run();
  }

  get facts(): LogFacts {
    return this.#options.facts();
  }

  get config(): LogConfig {
    return this.#options.config;
  }

  /**
   * Whether the oldest log file may be deleted. With `mode=blocking`, the process is blocked until that file has been
   * sent. Without a mode, it is blocked by a slow receiver but not by an unreachable one.
   */
  mayRotate(size: number, maxFiles: number): boolean {
    const mode = this.#options.config.mode ?? "";
    if (mode === "non-blocking" || (mode === "" && this.#isUnreachable)) return true;
    const { rotation, at } = this.#tail.spot;
    const { rotations } = this.#options.notifier;
    return rotation > rotations + 1 - maxFiles || (rotation === rotations && at >= size);
  }

  /** Continues from `path`, where the files of a removed container were moved. Resolves when everything is sent. */
  leave(path: string): Promise<void> {
    this.#tail.path = path;
    this.#leaving = true;
    this.#options.notifier.notify();
    return this.#empty.promise;
  }

  /** Whether the whole log, whose current file has this size, has been sent and settled. */
  hasSent(size: number): boolean {
    const { rotations } = this.#options.notifier;
    if (rotations === 0 && size === 0) return true;
    return this.#settled?.rotation === rotations && this.#settled.at >= size;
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
        // The backoff delay rejects when the forwarder stops.
        if (!signal.aborted) await this.#failed(error).catch(() => {});
      }
    }
    this.#tail.close();
  }

  async #next(): Promise<void> {
    const { notifier, facts, clock, log } = this.#options;
    const lost = this.#link?.link.lost;
    if (lost?.aborted) {
      this.#unlink();
      // Unsettled data may have been lost with the connection.
      if (this.#sent.length > 0) throw lost.reason;
    }
    const { notifications } = notifier;
    const entries = await this.#tail.take(Math.min(LINES, this.#sink.lines ?? LINES));
    this.#reportMissed();
    if (entries.length === 0) {
      if (this.#leaving && this.#sent.length === 0) this.#empty.resolve();
      if (notifier.notifications === notifications) await notifier.next(this.#stop.signal);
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
      // Earlier batches may still be queued at the receiver, so restart their settle time.
      if (now - began > SLOW_MS) this.#sent = this.#sent.map((each) => ({ ...each, at: now }));
      this.#sent.push({ spot, at: now });
    }
    this.#cancelSettling ??= clock.after(SETTLES_MS / 2, () => this.#settle());
    this.changes.emit();
  }

  async #connected(): Promise<ReceiverLink> {
    const { clock, notifier } = this.#options;
    const { renewMs } = this.#sink;
    if (this.#link && renewMs !== undefined && clock.steady() - this.#link.since > renewMs) this.#unlink();
    if (!this.#link) {
      const link = await openLink(this.#sink.target(), this.#stop.signal);
      if (this.#stop.signal.aborted) {
        link[Symbol.dispose]();
        this.#stop.signal.throwIfAborted();
      }
      // Wake the send loop, which also handles a lost connection.
      link.lost.addEventListener("abort", () => notifier.notify());
      this.#link = { link, since: clock.steady() };
    }
    return this.#link.link;
  }

  #unlink(): void {
    this.#link?.link[Symbol.dispose]();
    this.#link = undefined;
  }

  /** Rewinds to the last settled position and backs off before the next attempt. */
  async #failed(error: unknown): Promise<void> {
    const { clock, log } = this.#options;
    const { retry } = this.#sink;
    this.#unlink();
    this.#sent = [];
    this.#pieces = new PartialLines();
    if (this.#settled) this.#tail.seek(this.#settled);
    if (!this.#isUnreachable)
      log.warn("a log receiver is unreachable; buffering lines in the log files", { error: messageOf(error) });
    this.#isUnreachable = true;
    this.changes.emit();
    if (++this.#failures > retry.maxRetries) {
      log.warn("log lines were dropped: the retry limit for their receiver was reached", {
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
    // Wake the send loop, so that `leave` can resolve.
    else if (this.#leaving) this.#options.notifier.notify();
  }

  #settledAt(spot: TailPosition): void {
    this.#settled = spot;
    this.#failures = 0;
    if (!this.#isUnreachable) return;
    this.#isUnreachable = false;
    this.#options.log.info("a log receiver is reachable again");
  }

  #reportMissed(): void {
    if (this.#tail.missed === this.#missed) return;
    this.#options.log.warn("log lines were dropped: their files were rotated away before they were sent", {
      files: this.#tail.missed - this.#missed,
    });
    this.#missed = this.#tail.missed;
  }

  #stored(): LogPosition | undefined {
    try {
      const value: unknown = JSON.parse(readFileIfAny(checkpointPath(this.#tail.path)) ?? "null");
      if (typeof value !== "object" || value === null || !("file" in value) || !("at" in value)) return undefined;
      const { file, at } = value;
      return typeof file === "string" && typeof at === "number" ? { file, at } : undefined;
    } catch {
      // Start over: duplicates are better than lost lines.
      return undefined;
    }
  }

  #store({ file, at }: LogPosition): void {
    if (file === "") return;
    try {
      writeFileAtomicNoSync(checkpointPath(this.#tail.path), JSON.stringify({ file, at }));
    } catch (error) {
      this.#options.log.debug("failed to save a log's send position; lines may be sent twice", { error });
    }
  }
}

/** The checkpoint file that stores how much of a log has been sent. */
export const checkpointPath = (path: string): string => `${path}.sent`;
