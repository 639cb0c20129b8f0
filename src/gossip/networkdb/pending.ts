/**
 * Buffers events that arrive out of order: a table event before its owner's network join, or a network event before the
 * node itself. Docker drops such events and recovers with the next bulk sync; here they wait briefly for their
 * prerequisite.
 */
export class Pending<T> {
  readonly #waiting = new Map<string, { at: number; items: T[] }>();
  readonly #ttlMs: number;
  readonly #capacity: number;
  #size = 0;

  constructor(ttlMs: number, capacity: number) {
    this.#ttlMs = ttlMs;
    this.#capacity = capacity;
  }

  get size(): number {
    return this.#size;
  }

  /** Buffers an item. Returns "first" if it is the first under its key, and "full" if it was dropped. */
  add(key: string, item: T, now: number): "first" | "more" | "full" {
    if (this.#size >= this.#capacity) return "full";
    this.#size++;
    const slot = this.#waiting.get(key);
    if (slot) slot.items.push(item);
    else this.#waiting.set(key, { at: now, items: [item] });
    return slot ? "more" : "first";
  }

  /** Removes and returns the items under a key, in arrival order. */
  take(key: string): T[] {
    const slot = this.#waiting.get(key);
    this.#waiting.delete(key);
    this.#size -= slot?.items.length ?? 0;
    return slot?.items ?? [];
  }

  has(key: string): boolean {
    return this.#waiting.has(key);
  }

  /** Drops expired items and returns their number. */
  expire(now: number): number {
    const before = this.#size;
    for (const [key, { at }] of this.#waiting) if (now - at >= this.#ttlMs) this.take(key);
    return before - this.#size;
  }
}
