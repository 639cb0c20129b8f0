/**
 * Stores step results by cache key. A record refers to a layer chain, which the runtime retains under the record's ID
 * until it is pruned. A record whose layers are missing is invalid.
 */
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { KeyedMutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import type { CommittedLayer, Layers } from "../../runtime/types.ts";

/** Delay before last-use times are saved. A daemon that is killed loses at most this much. */
const SAVE_MS = 2000;

const layer = z.object({
  diffId: z.string(),
  blob: z.object({ mediaType: z.string(), digest: z.string(), size: z.number() }),
});

const shape = z.object({
  version: z.literal(1),
  id: z.string().regex(/^[0-9a-f]{64}$/),
  /** Other keys that lead to the same result. */
  keys: z.array(z.string()),
  /** The parent layer chain. */
  parent: z.string(),
  chain: z.string(),
  layer: layer.optional(),
  size: z.number(),
  description: z.string(),
  createdAt: z.number(),
  lastUsedAt: z.number(),
  usageCount: z.number(),
});

export type StepRecord = z.infer<typeof shape>;

export class StepRecords {
  readonly #dir: string;
  readonly #layers: Layers;
  readonly #log: Logger;
  readonly #byId = new Map<string, StepRecord>();
  readonly #byKey = new Map<string, StepRecord>();
  readonly #held = new Set<ReadonlySet<StepRecord>>();
  readonly #verified = new WeakSet<StepRecord>();
  /** Records whose last-use time is not saved yet. */
  readonly #used = new Set<StepRecord>();
  /** Locks by record ID, because a new record retains its layers under the same name as the one being removed. */
  readonly #locks = new KeyedMutex();
  #saving: NodeJS.Timeout | undefined;

  constructor(dir: string, layers: Layers, log: Logger) {
    this.#dir = dir;
    this.#layers = layers;
    this.#log = log;
    mkdirSync(dir, { recursive: true, mode: 0o700 });
  }

  /**
   * Loads the records. A record without layers, or layers without a record, are leftovers of a crash and are removed.
   */
  async load(): Promise<void> {
    const kept = new Set(await this.#layers.kept());
    for (const file of readdirSync(this.#dir)) {
      const record = this.#read(file);
      if (record && kept.delete(record.id)) this.#remember(record);
      else rmSync(join(this.#dir, file), { force: true });
    }
    for (const id of kept) await this.#layers.release(id);
  }

  #read(file: string): StepRecord | undefined {
    try {
      return shape.parse(parseDocument("build step", readFileIfAny(join(this.#dir, file)) ?? ""));
    } catch (error) {
      this.#log.warn("failed to read a build cache record", { file, error: messageOf(error) });
      return undefined;
    }
  }

  #remember(record: StepRecord): void {
    this.#byId.set(record.id, record);
    for (const key of [record.id, ...record.keys]) this.#byKey.set(key, record);
  }

  /** Protects records from pruning until the returned function is called. */
  hold(records: ReadonlySet<StepRecord>): () => void {
    this.#held.add(records);
    return () => this.#held.delete(records);
  }

  inUse(record: StepRecord): boolean {
    return [...this.#held].some((records) => records.has(record));
  }

  /**
   * Returns whether the record's layers exist. This is checked once, because they are retained until the record is
   * pruned.
   */
  async isWhole(record: StepRecord): Promise<boolean> {
    if (this.#verified.has(record)) return true;
    if (!(await this.#layers.has(record.chain))) return false;
    this.#verified.add(record);
    return true;
  }

  find(key: string): StepRecord | undefined {
    return this.#byKey.get(key);
  }

  list(): StepRecord[] {
    return [...this.#byId.values()];
  }

  async add(
    keys: readonly string[],
    made: CommittedLayer,
    about: Pick<StepRecord, "parent" | "description" | "createdAt">,
  ): Promise<void> {
    const [id = "", ...more] = keys;
    const { chain, layer: madeLayer, size } = made;
    const record: StepRecord = {
      version: 1,
      id,
      keys: more,
      chain,
      size,
      ...(madeLayer && { layer: madeLayer }),
      ...about,
      lastUsedAt: about.createdAt,
      usageCount: 0,
    };
    await this.#locks.run(id, async () => {
      const before = this.#byId.get(id);
      if (before && this.#forget(before)) await this.#layers.release(id);
      await this.#layers.keep(id, chain, madeLayer);
      this.#remember(record);
      this.#save(record);
    });
  }

  /** Adds another key for the same result. */
  alias(record: StepRecord, key: string): void {
    if (record.id === key || record.keys.includes(key)) return;
    record.keys.push(key);
    this.#byKey.set(key, record);
    this.#save(record);
  }

  used(records: readonly StepRecord[], at: number): void {
    for (const record of records) {
      if (this.#byId.get(record.id) !== record) continue;
      record.lastUsedAt = at;
      record.usageCount++;
      this.#used.add(record);
    }
    // Saving is deferred, because an atomic replace waits for the disk and builds should not.
    this.#saving ??= setTimeout(() => this.saveUse(), SAVE_MS).unref();
  }

  saveUse(): void {
    clearTimeout(this.#saving);
    this.#saving = undefined;
    for (const record of this.#used) if (this.#byId.get(record.id) === record) this.#save(record);
    this.#used.clear();
  }

  #save(record: StepRecord): void {
    writeFileAtomicNoSync(join(this.#dir, `${record.id}.json`), JSON.stringify(record), 0o600);
  }

  async remove(record: StepRecord): Promise<void> {
    if (this.#forget(record)) await this.#locks.run(record.id, () => this.#layers.release(record.id));
  }

  /** Returns false if the record is missing or a build has started using it. */
  async prune(id: string): Promise<boolean> {
    const record = this.#byId.get(id);
    if (!record || this.inUse(record)) return false;
    await this.remove(record);
    return true;
  }

  /** Returns false if the record was already removed; another record may have its ID by now. */
  #forget(record: StepRecord): boolean {
    if (this.#byId.get(record.id) !== record) return false;
    this.#byId.delete(record.id);
    for (const key of [record.id, ...record.keys]) if (this.#byKey.get(key) === record) this.#byKey.delete(key);
    rmSync(join(this.#dir, `${record.id}.json`), { force: true });
    return true;
  }
}
