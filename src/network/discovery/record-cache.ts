/**
 * What was heard from the others, on disk: after a restart names, balancers and the way to the others' containers are
 * there at once, and not only when gossip has found them again.
 */
import type { Clock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { NetworkStore } from "../store.ts";

/** What was heard is written down at most this often. */
const KEEP_MS = 1000;
/** Where much was written, the pause after it is so long for each record: all of a network is written for one that changed. */
const PAUSE_MS_A_RECORD = 1;
/** Beyond this, writing it down would hold up all else: it is left to an orderly stop. */
const MOST_KEPT = 20_000;

/** A record as it was last heard. */
export interface ReceivedRecord {
  readonly table: string;
  readonly key: string;
  readonly value: Uint8Array;
  readonly owner: string;
  readonly ownerAddress: string;
}

export interface RecordCacheOptions {
  readonly store: Pick<NetworkStore, "records" | "saveRecords" | "deleteRecords">;
  /** All that is known of a network now. */
  readonly heard: (networkId: string) => readonly ReceivedRecord[];
  /** How many those are, at less cost. */
  readonly count: (networkId: string) => number;
  readonly clock: Clock;
  readonly log: Logger;
}

export class RecordCache {
  readonly #options: RecordCacheOptions;
  /** Networks that changed since they were written down. */
  readonly #due = new Set<string>();
  /** Networks that are too large to be written down meanwhile. */
  readonly #large = new Set<string>();
  #cancel: (() => void) | undefined;
  #pauseEnds = 0;

  constructor(options: RecordCacheOptions) {
    this.#options = options;
  }

  /** What the last life heard. */
  read(networkId: string): ReceivedRecord[] {
    const kept = this.#options.store.records(networkId);
    return kept.map((record) => ({ ...record, value: Buffer.from(record.value, "base64") }));
  }

  /** Something else was heard of a network: it is written down soon. */
  changed(networkId: string): void {
    this.#due.add(networkId);
    const { clock } = this.#options;
    this.#cancel ??= clock.after(Math.max(KEEP_MS, this.#pauseEnds - clock.steady()), () => this.flush());
  }

  /** Writes down now what waits. */
  flush(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    const { store, count, clock } = this.#options;
    let written = 0;
    for (const networkId of this.#due) {
      const records = count(networkId);
      if (records > MOST_KEPT) {
        this.#large.add(networkId);
        store.deleteRecords(networkId);
        continue;
      }
      this.#large.delete(networkId);
      this.#write(networkId);
      written += records;
    }
    this.#pauseEnds = clock.steady() + written * PAUSE_MS_A_RECORD;
    this.#due.clear();
  }

  /** The daemon stops. */
  close(): void {
    this.flush();
    for (const networkId of this.#large) this.#write(networkId);
  }

  /** This node is on a network no more. */
  forget(networkId: string): void {
    this.#large.delete(networkId);
    this.#due.delete(networkId);
    this.#options.store.deleteRecords(networkId);
  }

  /** This node is in no cluster any more; these were its networks. */
  forgetAll(networkIds: Iterable<string>): void {
    for (const networkId of networkIds) this.forget(networkId);
    this.#due.clear();
    this.flush();
  }

  #write(networkId: string): void {
    const { store, heard, log } = this.#options;
    const records = heard(networkId);
    try {
      store.saveRecords(
        networkId,
        records.map((record) => ({ ...record, value: Buffer.from(record.value).toString("base64") })),
      );
    } catch (error) {
      log.warn("failed to write the gossip record cache; the records will be fetched again after a restart", {
        network: networkId,
        error: messageOf(error),
      });
    }
  }
}
