/**
 * Executes a plan. Stages run in parallel and on demand, and the steps of a stage run in sequence. Each step is first
 * looked up in the cache by its parent and its inputs.
 */
import { messageOf } from "../base/errors.ts";
import type { Platform } from "../base/platform.ts";
import type { Layer } from "../runtime/types.ts";
import type { CacheMounts } from "./cache/cache-mounts.ts";
import { ChainKeys, type LayerConsumer, layerConsumersIn } from "./cache/chain-keys.ts";
import type { DoneStep, ImportedRecord } from "./cache/inline.ts";
import { copiesContextFiles, isUncached, cacheKeyOf } from "./cache/keys.ts";
import { lacksSetgid } from "./cache/outdated.ts";
import type { StepRecord, StepRecords } from "./cache/records.ts";
import { literally } from "./files/patterns.ts";
import { isSeeded } from "./plan/mounts.ts";
import type { BuildPlan, CopyWork, Origin, PlannedMount, StagePlan, StepPlan, Work } from "./plan/types.ts";
import { copyStep, directoryStep, type Gathered, gather, type LoadedSources, localSources } from "./run/copy.ts";
import type { BuildJob } from "./run/host.ts";
import { type RunEnvironment, runStep } from "./run/run.ts";

/** The files of a stage, up to one of its steps. */
export interface StepResult extends RunEnvironment {
  readonly layers: readonly Layer[];
  /** When each step wrote its layer, by history index; undefined if it wrote none. */
  readonly written: ReadonlyMap<number, number | undefined>;
  /** Metadata for the inline cache. */
  readonly steps: readonly DoneStep[];
}

/** A built target for one platform. */
export interface TargetResult {
  readonly target: StagePlan;
  /** The image's platform. */
  readonly platform: Platform;
  readonly made: StepResult;
  /** All stages that were built for the target, including the target itself. */
  readonly stages: readonly StepResult[];
}

export interface Caches {
  readonly records: StepRecords;
  readonly directories: CacheMounts;
}

export class Execution {
  readonly #job: BuildJob;
  readonly #caches: Caches;
  readonly #stages = new Map<StagePlan, Promise<StepResult>>();
  readonly #used = new Set<StepRecord>();
  readonly #cacheWrites: Promise<void>[] = [];
  readonly #imported: ReadonlyMap<string, ImportedRecord>;
  readonly #gathered = new Map<LayerConsumer, Promise<Gathered>>();
  readonly #recipes: ChainKeys;

  /** `imported` has the records from `--cache-from`, by key. */
  constructor(job: BuildJob, caches: Caches, imported: ReadonlyMap<string, ImportedRecord>) {
    this.#imported = imported;
    this.#job = job;
    this.#caches = caches;
    this.#recipes = new ChainKeys(job.request, async (taker) => (await this.#gather(taker)).digest);
  }

  async run({ target, stages }: BuildPlan): Promise<StepResult> {
    const letGo = this.#caches.records.hold(this.#used);
    try {
      const made = await this.stage(target);
      for (const spared of stages.filter((stage) => !this.#stages.has(stage))) this.#emitCached(spared);
      return made;
    } catch (error) {
      this.#job.cancel(error);
      throw error;
    } finally {
      // Wait for all work, including work that starts meanwhile, so that nothing outlives the build.
      for (const all of [this.#stages, this.#gathered])
        for (const pending of all.values()) await pending.catch(() => {});
      await Promise.all(this.#cacheWrites);
      this.#caches.records.used([...this.#used], this.#job.host.now());
      letGo();
    }
  }

  /** Returns all stages that were built. */
  async stages(): Promise<readonly StepResult[]> {
    return await Promise.all(this.#stages.values());
  }

  stage(stage: StagePlan): Promise<StepResult> {
    const known = this.#stages.get(stage);
    if (known) return known;
    const made = this.#make(stage);
    this.#stages.set(stage, made);
    made.catch(() => {});
    return made;
  }

  async #make(stage: StagePlan): Promise<StepResult> {
    // Start the stages that this stage reads from now, so that they run in parallel with it.
    for (const step of stage.steps.filter((candidate) => neededBy(candidate).length > 0)) {
      if (this.#maySkipStages && (await this.#importedRecord(stage, step))) continue;
      for (const other of neededBy(step)) this.stage(other).catch(() => {});
    }
    let made = await this.#base(stage);
    for (const step of stage.steps) {
      this.#job.signal.throwIfAborted();
      made = await this.#step(stage, step, made);
    }
    return made;
  }

  /** Whether a stage may be skipped if the steps that read from it are in the imported cache. */
  get #maySkipStages(): boolean {
    const { everyStep, cacheTo = [] } = this.#job.request;
    return this.#imported.size > 0 && !everyStep && !cacheTo.some(({ allStages }) => allStages);
  }

  async #importedRecord(stage: StagePlan, step: StepPlan): Promise<ImportedRecord | undefined> {
    return this.#imported.get((await this.#recipes.of(stage, step)) ?? "");
  }

  #emitCached({ base, from, steps }: StagePlan): void {
    for (const step of [...(base.kind === "image" ? [from] : []), ...steps.filter(({ work }) => work)]) {
      this.#emit(step, "started");
      this.#emit(step, "ended", { cached: true });
    }
  }

  async #base({ base, from }: StagePlan): Promise<StepResult> {
    const none = { chain: "", diffIds: [], layers: [], written: new Map(), steps: [] };
    const before = base.kind === "stage" ? await this.stage(base.stage) : none;
    if (base.kind !== "image") {
      this.#mention(from);
      return before;
    }
    this.#emit(from, "started");
    const { chain, layers, id } = base.image;
    await this.#job.work.use(chain);
    this.#emit(from, "ended", { cached: true, image: id });
    return { chain, layers, diffIds: layers.map(({ diffId }) => diffId), written: new Map(), steps: [] };
  }

  #emit(
    { id }: StepPlan,
    kind: "started" | "ended",
    result: { cached?: boolean; error?: string; image?: string } = {},
  ): void {
    const at = this.#job.host.now();
    if (kind === "started") this.#job.emit({ kind, step: id, at });
    else this.#job.emit({ kind, step: id, at, cached: false, ...result });
  }

  /** Reports a step that writes no layer, if the client has asked for every step. */
  #mention(step: StepPlan): void {
    if (!this.#job.request.everyStep) return;
    this.#emit(step, "started");
    this.#emit(step, "ended");
  }

  async #step(stage: StagePlan, step: StepPlan, below: StepResult): Promise<StepResult> {
    const { work } = step;
    if (!work) {
      this.#mention(step);
      return below;
    }
    const { inlineCache, cacheTo = [] } = this.#job.request;
    const hasRecipe = neededBy(step).length > 0 && (this.#maySkipStages || inlineCache || cacheTo.length > 0);
    const recipe = hasRecipe ? await this.#recipes.of(stage, step) : undefined;
    const isLent = recipe !== undefined && this.#maySkipStages && this.#imported.get(recipe)?.parent === below.chain;
    const imported = isLent ? await this.#borrow(recipe, work) : undefined;
    // Time spent waiting for other stages does not count towards this step.
    const inputs = imported ? [] : await this.#inputs(work);
    this.#emit(step, "started");
    try {
      const { record, cached } = imported
        ? { record: imported, cached: true }
        : await this.#done(stage, step, work, inputs, below);
      this.#emit(step, "ended", { cached });
      const written = new Map(below.written);
      if (step.entry !== undefined) written.set(step.entry, record.layer && record.createdAt);
      const layers = record.layer ? [...below.layers, record.layer] : below.layers;
      const done = {
        // Omit aliases that the record gained later, so that the same steps produce the same image.
        keys: [record.id, ...record.keys.slice(0, 1)],
        layers: layers.length,
        wrote: record.layer !== undefined,
        description: step.description,
        at: record.createdAt,
        ...(recipe && { recipe }),
      };
      return {
        chain: record.chain,
        layers,
        diffIds: layers.map(({ diffId }) => diffId),
        written,
        steps: [...below.steps, done],
      };
    } catch (error) {
      this.#emit(step, "ended", { error: messageOf(error) });
      throw error;
    }
  }

  /** Returns the step's cached record, or runs the step and records it. */
  async #done(
    stage: StagePlan,
    step: StepPlan,
    work: Work,
    inputs: readonly string[],
    below: StepResult,
  ): Promise<{ record: Pick<StepRecord, "id" | "keys" | "chain" | "layer" | "createdAt">; cached: boolean }> {
    const { host, signal, request } = this.#job;
    const { records } = this.#caches;
    const first = cacheKeyOf(below.chain, work, inputs, request);
    return await host.locks.run(first, async () => {
      signal.throwIfAborted();
      const fresh = isUncached(request, stage);
      const keys = [first];
      const found = fresh
        ? undefined
        : ((await this.#take(records.find(first), work)) ?? (await this.#borrow(first, work)));
      if (found) return { record: found, cached: true };
      // The first key identifies the inputs by the IDs of whole trees, which is cheap. After a miss, try a second key
      // with the digests of the files that the step actually reads.
      const files = work.kind === "copy" ? await this.#gather(work) : undefined;
      const second = cacheKeyOf(
        below.chain,
        work,
        files ? [files.digest] : await this.#inputs(work, isWorthReading),
        request,
      );
      if (second !== first) {
        // A context has no ID, so the first key says nothing about its files and must not be stored.
        const isNameless = work.kind === "copy" && copiesContextFiles(work);
        const same = fresh ? undefined : await this.#take(records.find(second), work);
        if (same) {
          if (!isNameless) records.alias(same, first);
          return { record: same, cached: true };
        }
        const imported = fresh ? undefined : await this.#borrow(second, work);
        if (imported) return { record: imported, cached: true };
        if (isNameless) keys.shift();
      }
      const loaded = await files?.load();
      if (second !== first) keys.push(loaded ? cacheKeyOf(below.chain, work, [loaded.digest], request) : second);
      const made = await this.#perform(stage, step, work, loaded, below);
      const createdAt = host.now();
      const about = { parent: below.chain, description: step.description, createdAt };
      const kept = records.add(keys, made, about);
      this.#cacheWrites.push(
        kept.catch((error) => host.log.warn("failed to cache a build step", { error: messageOf(error) })),
      );
      const [id = "", ...more] = keys;
      const record = { id, keys: more, chain: made.chain, createdAt, ...(made.layer && { layer: made.layer }) };
      return { record, cached: false };
    });
  }

  /** Pins a record for this build. Returns undefined if its layers are missing. */
  async #take(record: StepRecord | undefined, work: Work): Promise<StepRecord | undefined> {
    if (!record) return undefined;
    this.#used.add(record);
    if (!(await this.#caches.records.isWhole(record)) || (await this.#isOutdated(record, work))) {
      await this.#caches.records.remove(record);
      return undefined;
    }
    await this.#job.work.use(record.chain, record.layer);
    return record;
  }

  /** Looks a key up in the imported cache and downloads its layer. Returns undefined if there is no usable record. */
  async #borrow(key: string, work: Work): Promise<ImportedRecord | undefined> {
    const imported = this.#imported.get(key);
    try {
      await imported?.fetch?.(this.#job.work);
    } catch (error) {
      this.#job.signal.throwIfAborted();
      this.#job.host.log.debug("failed to import a cached layer", { error: messageOf(error) });
      return undefined;
    }
    if (!imported || !(await this.#job.host.engine.runtime.layers.has(imported.chain))) return undefined;
    await this.#job.work.use(imported.chain);
    return (await this.#isOutdated(imported, work)) ? undefined : imported;
  }

  #isOutdated(record: StepRecord | ImportedRecord, work: Work): Promise<boolean> {
    return lacksSetgid(this.#job.host.engine.runtime.layers, record, work);
  }

  #perform(
    { platform }: StagePlan,
    step: StepPlan,
    work: Work,
    files: LoadedSources | undefined,
    below: RunEnvironment,
  ) {
    if (work.kind === "run") return runStep(this.#job, this.#caches.directories, step, work, below, platform);
    if (work.kind === "directory") return directoryStep(this.#job, work, below);
    if (!files) throw new Error("no files were gathered");
    return copyStep(this.#job, work, files, below);
  }

  /**
   * Returns a step's inputs as IDs of whole trees, which requires reading no files. Mounts of a context, which has no
   * such ID, and mounts selected by `read` are identified by a digest of their files.
   */
  async #inputs(work: Work, read?: (mount: PlannedMount) => boolean): Promise<string[]> {
    if (work.kind === "copy") {
      if (copiesContextFiles(work) && localSources(work).length > 0) await this.#job.source(work.origin);
      return [await this.#identity(work.origin)];
    }
    if (work.kind !== "run") return [];
    const ids: string[] = [];
    for (const mount of work.mounts) {
      if (mount.type !== "bind" && !isSeeded(mount)) continue;
      if (mount.origin.kind !== "context" && !read?.(mount)) ids.push(await this.#identity(mount.origin));
      else ids.push((await this.#gather(mount)).digest);
    }
    return ids;
  }

  #gather(taker: LayerConsumer): Promise<Gathered> {
    const known =
      this.#gathered.get(taker) ?? gather(this.#job, "sources" in taker ? taker : wholeOf(taker.origin, taker.source));
    this.#gathered.set(taker, known);
    return known;
  }

  async #identity(origin: Origin): Promise<string> {
    if (origin.kind === "stage") return (await this.stage(origin.stage)).chain;
    if (origin.kind === "image") return origin.image.chain;
    return "";
  }
}

/**
 * Whether to identify a mount by the digest of its files. A stage may change without changing the mounted path, so a
 * digest can save a rebuild. For a whole image, hashing costs more than it saves.
 */
const isWorthReading = ({ origin, source }: PlannedMount): boolean =>
  origin.kind === "stage" && (origin.stage.base.kind === "nothing" || /[^./]/.test(source));

/** Describes a mount's source as a COPY, so that the same code can hash its files. */
const wholeOf = (origin: Origin, source: string): CopyWork => ({
  kind: "copy",
  add: false,
  origin,
  sources: [literally(source || "/")],
  documents: [],
  dest: "/",
  chown: "",
  chmod: "",
  link: false,
  parents: false,
  exclude: [],
  checksum: "",
  keepGitDir: false,
  unpack: undefined,
});

const neededBy = ({ work }: StepPlan): StagePlan[] =>
  (work?.kind === "run" ? work.mounts : layerConsumersIn(work)).flatMap(({ origin }) =>
    origin.kind === "stage" ? [origin.stage] : [],
  );
