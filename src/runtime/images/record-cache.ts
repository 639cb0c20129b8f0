/**
 * A copy of records that only this daemon writes. Each `docker run` looks its image up, and to list a thousand records takes
 * containerd and us longer than to start the container.
 */
import { KeyedMutex } from "../../base/async.ts";
import type { Clock } from "../../base/time/clock.ts";

/** A copy that is older is still given, and read anew behind the answer: somebody may have been there with `ctr`. */
const FRESH_MS = 30_000;

interface Named {
  readonly name: string;
  /** Of what it is a name. */
  readonly id: string;
}

/** Records by their id, each id's sorted by name. An array stays the same one until one of its records is written. */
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
      const rest = this.of(before).filter((one) => one.name !== name);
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
    if (!this.#records) return await this.#readAnew();
    if (this.#clock.steady() - this.#readAt > FRESH_MS) this.#readAnew().catch(() => {});
    return this.#records;
  }

  async #readAnew(): Promise<RecordSet<T>> {
    const written = this.#written;
    this.#readAt = this.#clock.steady();
    const records = await this.#read();
    if (written === this.#written) this.#records = records;
    return records;
  }

  /** `job` makes `record` that of its name; undefined: removes it. */
  write(name: string, record: T | undefined, job: () => Promise<unknown>): Promise<void> {
    return this.#writes.run(name, async () => {
      try {
        await job();
        this.#records?.set(name, record);
      } catch (error) {
        // It may have happened or not.
        this.#records = undefined;
        throw error;
      } finally {
        this.#written++;
      }
    });
  }
}
