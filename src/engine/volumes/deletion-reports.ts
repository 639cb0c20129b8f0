/**
 * Reports to the managers which pinned volumes a user has deleted, so that they end the pins. A report is stored before the
 * deletion begins, and kept until the managers have it. It is dropped if the node has a volume of that name, because the
 * deletion has then failed, or the pins may have come to describe a new volume.
 */
import { orAbort } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { bool, type Decoded, int, list, str, struct } from "../../base/go-json.ts";
import type { Logger } from "../../base/log.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import type { SendDeletedVolumes } from "../../swarm/types.ts";

/** How long a command waits for the managers. */
const COMMAND_WAIT_MS = 2_000;
const RETRY_MS = 10_000;
const REPORTS_PER_REQUEST = 100;

const deletionReport = struct({ name: str, checkId: str, dataId: str, generation: int, wasInUse: bool });
const reportFile = struct({ volumes: list(deletionReport) });
export type DeletionReport = Decoded<typeof deletionReport>;

export interface DeletionHost {
  hasVolume(name: string): boolean;
  /** Describes an existing volume. Returns undefined unless it has been pinned to this node. */
  describePinned(name: string): DeletionReport | undefined;
  readReports(): string | undefined;
  writeReports(text: string): void;
}

export class DeletionReports {
  readonly #host: DeletionHost;
  readonly #clock: Clock;
  readonly #log: Logger;
  /** The deletions that are in progress. */
  readonly #begun = new Set<DeletionReport>();
  readonly #unsent = new Set<DeletionReport>();
  #send: SendDeletedVolumes | undefined;
  #sending = Promise.resolve();
  #cancelRetry: (() => void) | undefined;

  constructor(host: DeletionHost, clock: Clock, log: Logger) {
    this.#host = host;
    this.#clock = clock;
    this.#log = log;
    try {
      const { volumes } = reportFile(parseDocument("deleted volumes", host.readReports() ?? "{}"), "");
      for (const report of volumes) this.#unsent.add(report);
    } catch (error) {
      log.warn("failed to read which volumes were deleted; their pins remain", { error: messageOf(error) });
    }
    this.#dropExisting();
  }

  /** Runs a user's deletion of a volume, and records it if the volume was pinned. Call `deliver` afterwards. */
  async record<T>(name: string, remove: () => Promise<T>): Promise<T> {
    const report = this.#host.describePinned(name);
    if (!report) return await remove();
    this.#dropExisting();
    this.#begun.add(report);
    this.#save();
    try {
      const result = await remove();
      this.#unsent.add(report);
      return result;
    } finally {
      this.#begun.delete(report);
      this.#save();
    }
  }

  /** Waits a short time for the managers to have the reports of these volumes. It never rejects. */
  async deliver(names: readonly string[]): Promise<void> {
    if (!this.#send || !this.#unsent.values().some(({ name }) => names.includes(name))) return;
    using limit = timeLimit(this.#clock, COMMAND_WAIT_MS);
    await orAbort(this.#flush(), limit.signal).catch(() => {});
  }

  /** Sets the session's sender, or undefined when there is no session. */
  connect(send: SendDeletedVolumes | undefined): void {
    this.#send = send;
    this.#cancelRetry?.();
    if (send && this.#unsent.size > 0) void this.#flush();
  }

  #flush(): Promise<void> {
    this.#sending = this.#sending.then(() => this.#sendAll());
    return this.#sending;
  }

  async #sendAll(): Promise<void> {
    this.#cancelRetry?.();
    try {
      for (this.#dropExisting(); this.#send && this.#unsent.size > 0; this.#dropExisting()) {
        const reports = [...this.#unsent].slice(0, REPORTS_PER_REQUEST);
        await this.#send(reports);
        for (const report of reports) this.#unsent.delete(report);
        this.#save();
      }
    } catch (error) {
      // This is expected for as long as the leader runs Docker or 0.6.
      this.#log.debug("failed to report deleted volumes; retrying", { error: messageOf(error) });
      if (this.#send) this.#cancelRetry = this.#clock.after(RETRY_MS, () => void this.#flush());
    }
  }

  #dropExisting(): void {
    const outdated = [...this.#unsent].filter(({ name }) => this.#host.hasVolume(name));
    for (const report of outdated) this.#unsent.delete(report);
    if (outdated.length > 0) this.#save();
  }

  /** A failure must not stop a deletion, because users delete volumes when the disk is full. */
  #save(): void {
    try {
      this.#host.writeReports(JSON.stringify({ volumes: [...this.#unsent, ...this.#begun] }));
    } catch (error) {
      this.#log.warn("failed to store which volumes were deleted; a restart may leave their pins in place", {
        error: messageOf(error),
      });
    }
  }
}
