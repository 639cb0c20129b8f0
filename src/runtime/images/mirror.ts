/**
 * A copy of records that only this daemon writes. Each `docker run` looks its image up, and to list a thousand records takes
 * containerd and us longer than to start the container.
 */
import { KeyedMutex } from "../../base/async.ts";
import type { Clock } from "../../base/clock.ts";

/** A copy that is older is still given, and read anew behind the answer: somebody may have been there with `ctr`. */
const FRESH_MS = 30_000;

export class RecordMirror<T extends { readonly name: string }> {
  readonly #read: () => Promise<readonly T[]>;
  readonly #clock: Pick<Clock, "steady">;
  readonly #writes = new KeyedMutex();
  #records: readonly T[] | undefined;
  #readAt = 0;
  #written = 0;

  constructor(read: () => Promise<readonly T[]>, clock: Pick<Clock, "steady">) {
    this.#read = read;
    this.#clock = clock;
  }

  /** The same array as long as nothing was written or read. */
  async all(): Promise<readonly T[]> {
    if (!this.#records) return await this.#readAnew();
    if (this.#clock.steady() - this.#readAt > FRESH_MS) this.#readAnew().catch(() => {});
    return this.#records;
  }

  async #readAnew(): Promise<readonly T[]> {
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
        this.#records = this.#records?.filter((one) => one.name !== name).concat(record ?? []);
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
