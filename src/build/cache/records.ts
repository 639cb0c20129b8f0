/**
 * What steps have made, by what they were made of. A record names a chain of layers, which the runtime keeps under the
 * record's id until that is pruned; a record whose layers are gone is no record.
 */
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { KeyedMutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import type { Logger } from "../../base/log.ts";
import type { CommittedLayer, Layers } from "../../runtime/types.ts";

/** A daemon that is killed forgets what was used in so short a time. */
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
  /** The chain that the step stood on. */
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
  readonly #whole = new WeakSet<StepRecord>();
  /** Those of which the last use is not on the disk yet. */
  readonly #used = new Set<StepRecord>();
  /** By id: a record that comes has its layers kept under the same name as the one that goes. */
  readonly #keeping = new KeyedMutex();
  #saving: NodeJS.Timeout | undefined;

  constructor(dir: string, layers: Layers, log: Logger) {
    this.#dir = dir;
    this.#layers = layers;
    this.#log = log;
    mkdirSync(dir, { recursive: true, mode: 0o700 });
  }

  /** Brings records and layers together: what only one of them has was half made or half removed. */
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
      this.#log.warn("a record of the build cache cannot be read", { file, error: messageOf(error) });
      return undefined;
    }
  }

  #remember(record: StepRecord): void {
    this.#byId.set(record.id, record);
    for (const key of [record.id, ...record.keys]) this.#byKey.set(key, record);
  }

  /** Keeps records from being pruned until what it gives is called. */
  hold(records: ReadonlySet<StepRecord>): () => void {
    this.#held.add(records);
    return () => this.#held.delete(records);
  }

  inUse(record: StepRecord): boolean {
    return [...this.#held].some((records) => records.has(record));
  }

  /** Whether its layers are here. Asked once: they are kept for it until it is pruned. */
  async isWhole(record: StepRecord): Promise<boolean> {
    if (this.#whole.has(record)) return true;
    if (!(await this.#layers.has(record.chain))) return false;
    this.#whole.add(record);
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
    const { chain, layer: one, size } = made;
    const record: StepRecord = {
      ...{ version: 1, id, keys: more, chain, size, ...(one && { layer: one }) },
      ...{ ...about, lastUsedAt: about.createdAt, usageCount: 0 },
    };
    await this.#keeping.run(id, async () => {
      const before = this.#byId.get(id);
      if (before && this.#forget(before)) await this.#layers.release(id);
      await this.#layers.keep(id, chain, one);
      this.#remember(record);
      this.#save(record);
    });
  }

  /** Another way to the same result. */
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
    // A file takes the place of an older one when the disk has it: no build waits for that.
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
    if (this.#forget(record)) await this.#keeping.run(record.id, () => this.#layers.release(record.id));
  }

  /** False where it is gone, or a build has come to use it. */
  async prune(id: string): Promise<boolean> {
    const record = this.#byId.get(id);
    if (!record || this.inUse(record)) return false;
    await this.remove(record);
    return true;
  }

  /** False where it has gone already: another may have its id by now. */
  #forget(record: StepRecord): boolean {
    if (this.#byId.get(record.id) !== record) return false;
    this.#byId.delete(record.id);
    for (const key of [record.id, ...record.keys]) if (this.#byKey.get(key) === record) this.#byKey.delete(key);
    rmSync(join(this.#dir, `${record.id}.json`), { force: true });
    return true;
  }
}
