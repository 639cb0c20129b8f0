/**
 * Carries out a plan: stages side by side, each of them one step after the other, only those that somebody waits for. A step
 * that was done before is looked up, by what it stands on and what it takes.
 */
import { createHash } from "node:crypto";
import { messageOf } from "../base/errors.ts";
import type { Layer } from "../runtime/types.ts";
import { builtinArgs } from "./builtin-args.ts";
import type { CacheDirectories } from "./cache/directories.ts";
import type { DoneStep, LentRecord } from "./cache/inline.ts";
import type { StepRecord, StepRecords } from "./cache/records.ts";
import type { BuildPlan, CopyWork, Origin, RunWork, StagePlan, StepPlan, Work } from "./plan/types.ts";
import { copyStep, directoryStep, type Gathered, gather, localSources } from "./run/copy.ts";
import type { BuildJob } from "./run/host.ts";
import { type Ground, runStep } from "./run/run.ts";

/** The files of a stage, up to one of its steps. */
export interface Made extends Ground {
  readonly layers: readonly Layer[];
  /** When each step wrote its layer, by its place in the history; undefined for one that wrote nothing. */
  readonly written: ReadonlyMap<number, number | undefined>;
  /** For those who take their cache from the image. */
  readonly steps: readonly DoneStep[];
}

/** A target as it was made, for one platform. */
export interface MadeTarget {
  readonly target: StagePlan;
  readonly made: Made;
  /** Each stage that was made for it, itself too. */
  readonly stages: readonly Made[];
}

export interface Caches {
  readonly records: StepRecords;
  readonly directories: CacheDirectories;
}

export const isUncached = ({ noCache }: BuildJob["request"], { name }: StagePlan): boolean =>
  typeof noCache === "boolean" ? noCache : noCache.includes(name);

export class Execution {
  readonly #job: BuildJob;
  readonly #caches: Caches;
  readonly #stages = new Map<StagePlan, Promise<Made>>();
  readonly #used = new Set<StepRecord>();
  readonly #kept: Promise<void>[] = [];
  readonly #lent: ReadonlyMap<string, LentRecord>;

  /** `lent`: what images that the client names have of steps, by key. */
  constructor(job: BuildJob, caches: Caches, lent: ReadonlyMap<string, LentRecord>) {
    this.#lent = lent;
    this.#job = job;
    this.#caches = caches;
  }

  async run({ target }: BuildPlan): Promise<Made> {
    const letGo = this.#caches.records.hold(this.#used);
    try {
      return await this.stage(target);
    } catch (error) {
      this.#job.cancel(error);
      throw error;
    } finally {
      // Nothing goes on behind the build's back.
      await Promise.allSettled(this.#stages.values());
      await Promise.all(this.#kept);
      this.#caches.records.used([...this.#used], this.#job.host.now());
      letGo();
    }
  }

  /** All stages that were made. */
  async stages(): Promise<readonly Made[]> {
    return await Promise.all(this.#stages.values());
  }

  stage(stage: StagePlan): Promise<Made> {
    const known = this.#stages.get(stage);
    if (known) return known;
    const made = this.#make(stage);
    this.#stages.set(stage, made);
    made.catch(() => {});
    return made;
  }

  async #make(stage: StagePlan): Promise<Made> {
    for (const other of neededBy(stage)) this.stage(other).catch(() => {});
    let made = await this.#base(stage);
    for (const step of stage.steps) {
      this.#job.signal.throwIfAborted();
      made = await this.#step(stage, step, made);
    }
    return made;
  }

  async #base({ base, from }: StagePlan): Promise<Made> {
    const none = { chain: "", diffIds: [], layers: [], written: new Map(), steps: [] };
    const before = base.kind === "stage" ? await this.stage(base.stage) : none;
    if (base.kind !== "image") {
      this.#mention(from);
      return before;
    }
    this.#tell(from, "started");
    const { chain, layers, id } = base.image;
    await this.#job.work.use(chain);
    this.#tell(from, "ended", { cached: true, image: id });
    return { chain, layers, diffIds: layers.map(({ diffId }) => diffId), written: new Map(), steps: [] };
  }

  #tell(
    { id }: StepPlan,
    kind: "started" | "ended",
    result: { cached?: boolean; error?: string; image?: string } = {},
  ): void {
    const at = this.#job.host.now();
    if (kind === "started") this.#job.tell({ kind, step: id, at });
    else this.#job.tell({ kind, step: id, at, cached: false, ...result });
  }

  /** Of a step that writes nothing only some want to hear. */
  #mention(step: StepPlan): void {
    if (!this.#job.request.everyStep) return;
    this.#tell(step, "started");
    this.#tell(step, "ended");
  }

  async #step(stage: StagePlan, step: StepPlan, below: Made): Promise<Made> {
    const { work } = step;
    if (!work) {
      this.#mention(step);
      return below;
    }
    // The time that others take is not this step's.
    const inputs = await this.#inputs(work);
    this.#tell(step, "started");
    try {
      const { record, cached } = await this.#done(stage, step, work, inputs, below);
      this.#tell(step, "ended", { cached });
      const written = new Map(below.written);
      if (step.entry !== undefined) written.set(step.entry, record.layer && record.createdAt);
      const layers = record.layer ? [...below.layers, record.layer] : below.layers;
      const done = {
        ...{ keys: [record.id, ...record.keys], layers: layers.length, wrote: record.layer !== undefined },
        ...{ description: step.description, at: record.createdAt },
      };
      return {
        ...{ chain: record.chain, layers, diffIds: layers.map(({ diffId }) => diffId), written },
        steps: [...below.steps, done],
      };
    } catch (error) {
      this.#tell(step, "ended", { error: messageOf(error) });
      throw error;
    }
  }

  /** The record of a step: an old one, or that of what is done now. */
  async #done(
    stage: StagePlan,
    step: StepPlan,
    work: Work,
    inputs: readonly string[],
    below: Made,
  ): Promise<{ record: Pick<StepRecord, "id" | "keys" | "chain" | "layer" | "createdAt">; cached: boolean }> {
    const { host, signal } = this.#job;
    const { records } = this.#caches;
    const first = keyOf(below.chain, work, inputs, this.#surroundings(work));
    return await host.locks.run(first, async () => {
      signal.throwIfAborted();
      const fresh = isUncached(this.#job.request, stage);
      const keys = [first];
      const found = fresh ? undefined : ((await this.#take(records.find(first))) ?? (await this.#borrow(first)));
      if (found) return { record: found, cached: true };
      let files: Gathered | undefined;
      if (work.kind === "copy") {
        files = await gather(this.#job, work);
        const second = keyOf(below.chain, work, [files.digest]);
        const same = fresh ? undefined : await this.#take(records.find(second));
        if (same) {
          if (!hasFiles(work)) records.alias(same, first);
          return { record: same, cached: true };
        }
        const lent = fresh ? undefined : await this.#borrow(second);
        if (lent) return { record: lent, cached: true };
        if (hasFiles(work)) keys.shift();
        keys.push(second);
      }
      const made = await this.#perform(stage, step, work, files, below);
      const createdAt = host.now();
      const about = { parent: below.chain, description: step.description, createdAt };
      const kept = records.add(keys, made, about);
      this.#kept.push(kept.catch((error) => host.log.warn("a step is not cached", { error: messageOf(error) })));
      const [id = "", ...more] = keys;
      const record = { id, keys: more, chain: made.chain, createdAt, ...(made.layer && { layer: made.layer }) };
      return { record, cached: false };
    });
  }

  /** The build has a record from now on; one whose layers are gone is none. */
  async #take(record: StepRecord | undefined): Promise<StepRecord | undefined> {
    if (!record) return undefined;
    this.#used.add(record);
    if (!(await this.#caches.records.isWhole(record))) {
      await this.#caches.records.remove(record);
      return undefined;
    }
    await this.#job.work.use(record.chain, record.layer);
    return record;
  }

  async #borrow(key: string): Promise<LentRecord | undefined> {
    const lent = this.#lent.get(key);
    try {
      await lent?.fetch?.(this.#job.work);
    } catch (error) {
      this.#job.signal.throwIfAborted();
      this.#job.host.log.debug("a step's layer is not taken from elsewhere", { error: messageOf(error) });
      return undefined;
    }
    if (!lent || !(await this.#job.host.engine.runtime.layers.has(lent.chain))) return undefined;
    await this.#job.work.use(lent.chain);
    return lent;
  }

  #perform({ platform }: StagePlan, step: StepPlan, work: Work, files: Gathered | undefined, below: Ground) {
    if (work.kind === "run") return runStep(this.#job, this.#caches.directories, step, work, below, platform);
    if (work.kind === "directory") return directoryStep(this.#job, work, below);
    if (!files) throw new Error("no files were gathered");
    return copyStep(this.#job, work, files, below);
  }

  /** What the client says of all RUN steps makes other steps of them. */
  #surroundings({ kind }: Work): object | undefined {
    const { network, extraHosts, limits } = this.#job.request;
    if (kind !== "run") return undefined;
    const { shmSize, ulimits, cgroupParent } = limits;
    const { hostname } = builtinArgs(this.#job.request);
    const said = {
      ...(hostname !== undefined && { hostname }),
      ...(network !== "" && network !== "default" && { network }),
      ...(extraHosts.length > 0 && { extraHosts }),
      ...(shmSize !== undefined && { shmSize }),
      ...(ulimits && { ulimits }),
      ...(cgroupParent !== undefined && { cgroupParent }),
    };
    return Object.keys(said).length > 0 ? said : undefined;
  }

  /** What a step takes from elsewhere, by the names of whole trees: that is known without reading a file. */
  async #inputs(work: Work): Promise<string[]> {
    if (work.kind === "copy") {
      if (hasFiles(work) && localSources(work).length > 0) await this.#job.source(work.origin);
      return [await this.#identity(work.origin)];
    }
    if (work.kind !== "run") return [];
    const ids: string[] = [];
    for (const mount of work.mounts) {
      if (mount.type !== "bind") continue;
      if (mount.origin.kind !== "context") ids.push(await this.#identity(mount.origin));
      else ids.push((await gather(this.#job, wholeOf(mount.origin, mount.source))).digest);
    }
    return ids;
  }

  async #identity(origin: Origin): Promise<string> {
    if (origin.kind === "stage") return (await this.stage(origin.stage)).chain;
    if (origin.kind === "image") return origin.image.chain;
    return "";
  }
}

/** A context has no name that tells of its files. */
const hasFiles = ({ origin, sources }: CopyWork): boolean => origin.kind === "context" && sources.length > 0;

const wholeOf = (origin: Origin, source: string): CopyWork => ({
  ...{ kind: "copy", add: false, origin, sources: [source || "/"], documents: [], dest: "/", chown: "", chmod: "" },
  ...{ link: false, parents: false, exclude: [], checksum: "", keepGitDir: false, unpack: undefined },
});

function neededBy({ steps }: StagePlan): StagePlan[] {
  const origins = steps.flatMap(({ work }) => {
    if (work?.kind === "copy") return [work.origin];
    return work?.kind === "run" ? work.mounts.map(({ origin }) => origin) : [];
  });
  return origins.flatMap((origin) => (origin.kind === "stage" ? [origin.stage] : []));
}

function keyOf(parent: string, work: Work, inputs: readonly string[], surroundings?: object): string {
  const plain = work.kind === "run" ? runKey(work) : work.kind === "copy" ? copyKey(work) : work;
  return createHash("sha256")
    .update(JSON.stringify([2, parent, plain, inputs, ...(surroundings ? [surroundings] : [])]))
    .digest("hex");
}

const runKey = ({ mounts, ...work }: RunWork) => ({
  ...work,
  mounts: mounts.map(({ origin, ...mount }) => ({ ...mount, origin: origin.kind })),
});

const copyKey = ({ origin, ...work }: CopyWork) => ({ ...work, origin: origin.kind });
