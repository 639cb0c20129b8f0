/** Stores this node's flows for seven days: one JSON file per UTC day. Only the current day is held in memory. */
import { mkdir, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Mutex } from "../../base/async.ts";
import { errnoOf, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { FlowBatch } from "../../base/policy/flows.ts";
import { TEMPORARY_SUFFIX } from "../../base/storage/file.ts";
import type { Clock } from "../../base/time/clock.ts";
import { type DayContent, FlowDay } from "./day.ts";
import { dayFile } from "./schema.ts";

const DAY_MS = 86_400_000;
export const RETENTION_MS = 7 * DAY_MS;
/**
 * How long changed counts and extended recording periods may stay unwritten, and so how much of them a crash can lose.
 * A new flow is written immediately.
 */
const COUNTS_WRITE_MS = 30_000;
const PERIODS_WRITE_MS = 600_000;
/** Bounds memory use when the disk hangs. */
const MAX_WAITING_BATCHES = 4;

const nothing: DayContent = { flows: [], periods: [], lost: 0, lostAt: 0 };
const fileOf = (time: number): string => `${new Date(time).toISOString().slice(0, 10)}.json`;

export class FlowStore {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #turns = new Mutex();
  #today: { readonly file: string; readonly day: FlowDay } | undefined;
  #write: { readonly due: number; readonly cancel: () => void } | undefined;
  #waiting = 0;
  #lost = 0;
  /** Why the last write failed. */
  problem: string | undefined;

  constructor(dir: string, clock: Clock, log: Logger) {
    this.#dir = dir;
    this.#clock = clock;
    this.#log = log;
  }

  async add(batch: FlowBatch): Promise<void> {
    const now = this.#clock.now();
    this.#lost += batch.lost;
    if (this.#waiting >= MAX_WAITING_BATCHES) {
      for (const { count } of batch.samples) this.#lost += count;
      return;
    }
    this.#waiting++;
    await this.#turns.run(async () => {
      const file = fileOf(now);
      if (this.#today?.file !== file) {
        await this.#save();
        this.#today = { file, day: new FlowDay(await this.#load(file)) };
      }
      const lost = this.#lost;
      this.#lost = 0;
      const isNew = this.#today.day.add({ ...batch, lost }, now);
      this.#saveWithin(isNew ? 0 : batch.samples.length + lost > 0 ? COUNTS_WRITE_MS : PERIODS_WRITE_MS);
      this.#waiting--;
    });
  }

  /** Yields the stored days that overlap the retention period, loading one at a time. */
  async *days(): AsyncGenerator<DayContent> {
    const [files, today] = await this.#turns.run(async () => [await this.prune(), this.#today] as const);
    for (const file of files) if (file !== today?.file) yield await this.#load(file);
    if (today && !this.#isExpired(today.file)) yield today.day.content();
  }

  /** A day far in the future also counts as expired, because it was written while the clock was wrong. */
  #isExpired(file: string): boolean {
    const now = this.#clock.now();
    return file.slice(0, 10) < fileOf(now - RETENTION_MS).slice(0, 10) || file > fileOf(now + RETENTION_MS);
  }

  /** Deletes the files of expired days, and returns the names of the remaining files. */
  async prune(): Promise<string[]> {
    const files = (await readdir(this.#dir).catch(() => [])).filter((file) => /^\d{4}-\d\d-\d\d\.json/.test(file));
    for (const file of files) if (this.#isExpired(file)) await rm(join(this.#dir, file)).catch(() => {});
    return files.filter((file) => file.endsWith(".json") && !this.#isExpired(file));
  }

  flush(): Promise<void> {
    return this.#turns.run(() => this.#save());
  }

  #saveWithin(ms: number): void {
    const due = this.#clock.steady() + ms;
    if (this.#write && this.#write.due <= due) return;
    this.#write?.cancel();
    this.#write = { due, cancel: this.#clock.after(ms, () => void this.flush()) };
  }

  async #save(): Promise<void> {
    if (!this.#write || !this.#today) return;
    this.#write.cancel();
    this.#write = undefined;
    const path = join(this.#dir, this.#today.file);
    try {
      await this.prune();
      await mkdir(this.#dir, { recursive: true, mode: 0o700 });
      await writeFile(path + TEMPORARY_SUFFIX, JSON.stringify(this.#today.day.content()), { mode: 0o600, flush: true });
      await rename(path + TEMPORARY_SUFFIX, path);
      this.problem = undefined;
    } catch (error) {
      const problem = "failed to store the flow log; a restart will lose the latest flows";
      if (!this.problem) this.#log.warn(problem, { error: messageOf(error) });
      this.problem = `${problem}: ${messageOf(error)}`;
    }
  }

  async #load(file: string): Promise<DayContent> {
    try {
      return dayFile.parse(JSON.parse(await readFile(join(this.#dir, file), "utf8")));
    } catch (error) {
      if (errnoOf(error) !== "ENOENT")
        this.#log.warn("failed to read a day of the flow log", { file, error: messageOf(error) });
      return nothing;
    }
  }
}
