/**
 * The rows of one topic, each with the sequence number of its last change. A reader gets the changes since its last
 * read, with repeated changes of a row coalesced. A reader that is further behind than the retained tombstones gets the
 * whole table.
 */
import type { WatchLine } from "./types.ts";

interface Row {
  readonly id: string;
}

/** Number of tombstones (ids of removed rows) to retain. */
const MAX_TOMBSTONES = 10_000;

export class WatchTable {
  readonly #topic: string;
  readonly #rows = new Map<string, { readonly row: Row; readonly text: string; readonly at: number }>();
  readonly #gone = new Map<string, number>();
  /** Tombstones up to this sequence number have been discarded. */
  #forgotten = 0;
  #at = 0;

  constructor(topic: string) {
    this.#topic = topic;
  }

  get at(): number {
    return this.#at;
  }

  ids(): string[] {
    return [...this.#rows.keys()];
  }

  /** Replaces a row, or removes it if undefined. Returns true if anything changed. */
  put(id: string, row: Row | undefined): boolean {
    const known = this.#rows.get(id);
    if (row === undefined) {
      if (!known) return false;
      this.#rows.delete(id);
      this.#gone.set(id, ++this.#at);
      for (const [oldest, at] of this.#gone) {
        if (this.#gone.size <= MAX_TOMBSTONES) break;
        this.#gone.delete(oldest);
        this.#forgotten = at;
      }
      return true;
    }
    const text = JSON.stringify(row);
    if (known?.text === text) return false;
    this.#gone.delete(id);
    this.#rows.set(id, { row, text, at: ++this.#at });
    return true;
  }

  /** The changes after `since`, or the whole table if they are unknown. Undefined if nothing changed. */
  after(since: number | undefined): WatchLine | undefined {
    const head = { topic: this.#topic, at: this.#at };
    if (since === undefined || since < this.#forgotten) {
      return { ...head, all: [...this.#rows.values()].map(({ row }) => row) };
    }
    if (since === this.#at) return undefined;
    const set = [...this.#rows.values()].filter(({ at }) => at > since).map(({ row }) => row);
    const gone = [...this.#gone].filter(([, at]) => at > since).map(([id]) => id);
    return { ...head, ...(set.length > 0 && { set }), ...(gone.length > 0 && { gone }) };
  }
}
