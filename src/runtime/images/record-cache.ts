/**
 * In-memory cache of the image records, which only this daemon writes. Every `docker run` looks up its image, and
 * listing a thousand records takes longer than starting the container.
 */
import { KeyedMutex } from "../../base/async.ts";
import type { Clock } from "../../base/time/clock.ts";

/** After this time, a read also refreshes the cache in the background, in case records were changed with `ctr`. */
const FRESH_MS = 30_000;

interface Named {
  readonly name: string;
  /** The id of the image. */
  readonly id: string;
}

/** Records grouped by id and sorted by name. A group keeps its array identity until one of its records changes. */
export class RecordSet<T extends Named> {
  readonly #ids = new Map<string, string>();
  readonly #byId = new Map<string, readonly T[]>();
  #all: readonly (readonly T[])[] | undefined;

  constructor(records: readonly T[]) {
    for (const { name, id } of records) this.#ids.set(name, id);
    for (const [id, own] of Map.groupBy(records, ({ id }) => id)) this.#byId.set(id, own.sort(byName));
  }

  of(id: string): readonly T[] {
    return this.#byId.get(id) ?? [];
  }

  all(): readonly (readonly T[])[] {
    this.#all ??= [...this.#byId.values()];
    return this.#all;
  }

  set(name: string, record: T | undefined): void {
    this.#all = undefined;
    const before = this.#ids.get(name);
    if (before !== undefined) {
      const rest = this.of(before).filter((record) => record.name !== name);
      if (rest.length > 0) this.#byId.set(before, rest);
      else this.#byId.delete(before);
      this.#ids.delete(name);
    }
    if (!record) return;
    this.#ids.set(name, record.id);
    this.#byId.set(record.id, [...this.of(record.id), record].sort(byName));
  }
}

const byName = (a: Named, b: Named): number => (a.name < b.name ? -1 : 1);

export class ImageRecordCache<T extends Named> {
  readonly #read: () => Promise<RecordSet<T>>;
  readonly #clock: Pick<Clock, "steady">;
  readonly #writes = new KeyedMutex();
  #records: RecordSet<T> | undefined;
  #readAt = 0;
  #written = 0;

  constructor(read: () => Promise<RecordSet<T>>, clock: Pick<Clock, "steady">) {
    this.#read = read;
    this.#clock = clock;
  }

  async records(): Promise<RecordSet<T>> {
    if (!this.#records) return await this.#refresh();
    if (this.#clock.steady() - this.#readAt > FRESH_MS) this.#refresh().catch(() => {});
    return this.#records;
  }

  async #refresh(): Promise<RecordSet<T>> {
    const written = this.#written;
    this.#readAt = this.#clock.steady();
    const records = await this.#read();
    if (written === this.#written) this.#records = records;
    return records;
  }

  /** Runs `job`, which stores `record` in containerd or deletes it if undefined, and updates the cache. */
  write(name: string, record: T | undefined, job: () => Promise<unknown>): Promise<void> {
    return this.#writes.run(name, async () => {
      try {
        await job();
        this.#records?.set(name, record);
      } catch (error) {
        // The outcome is unknown, so invalidate the cache.
        this.#records = undefined;
        throw error;
      } finally {
        this.#written++;
      }
    });
  }
}
