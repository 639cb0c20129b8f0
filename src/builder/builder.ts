/** The builder: parses the Dockerfile, plans the build, executes the plan and creates the image. Start reading here. */

import { mkdirSync, statfsSync } from "node:fs";
import { join, posix } from "node:path";
import { KeyedMutex, orAbort } from "../base/async.ts";
import { invalid, messageOf } from "../base/errors.ts";
import { hexId } from "../base/id.ts";
import type { Logger } from "../base/log.ts";
import { removeTree, removeTreeLater } from "../base/storage/remove-tree.ts";
import { withDefaultTag } from "../base/image-reference.ts";
import type { Engine } from "../engine/types.ts";
import type { LayerWork } from "../runtime/types.ts";
import { buildFactsOf } from "./attest/build-inputs.ts";
import { imageFinder } from "./base-image.ts";
import { builtinArgs } from "./builtin-args.ts";
import { buildCache } from "./cache/cache.ts";
import { CacheMounts } from "./cache/cache-mounts.ts";
import { ContextCache } from "./cache/context-cache.ts";
import { defaultEviction } from "./cache/eviction.ts";
import { importedSteps } from "./cache/imported.ts";
import type { ImportedRecord } from "./cache/inline.ts";
import { isUncached } from "./cache/keys.ts";
import { StepRecords } from "./cache/records.ts";
import { ResolvedSources } from "./cache/resolved-sources.ts";
import { type CheckJob, checkAll, checkOptionsOf, findings, problemOf, violation } from "./check.ts";
import { Contexts, contextFiles, ignoredIn, usedBy } from "./context.ts";
import type { ParsedDockerfile } from "./dockerfile/commands.ts";
import { decodeText } from "../base/text-encoding.ts";
import { MAX_DOCKERFILE } from "./dockerfile/lines.ts";
import { parseDockerfile } from "./dockerfile/parse.ts";
import { aboutRule, ruleUrl } from "./dockerfile/rules.ts";
import { Execution, type TargetResult } from "./execute.ts";
import { ignoreLines } from "./files/patterns.ts";
import { Tree } from "../runtime/paths/tree.ts";
import { outlineOf, targetsOf } from "./outline.ts";
import { globalArgsOf } from "./plan/globals.ts";
import { planBuild } from "./plan/plan.ts";
import { host as hostPlatform, type Platform, parsePlatform } from "./plan/platform.ts";
import type { BuildPlan } from "./plan/types.ts";
import { results } from "./result.ts";
import type { BuildHost, BuildJob, FileSource } from "./run/host.ts";
import { cacheMountName, withoutSeed } from "./run/mounts.ts";
import { clearMounts } from "./run/overlay.ts";
import type {
  BuildEvent,
  Builder,
  BuildOutline,
  BuildRequest,
  BuildResult,
  BuildTarget,
  CacheLimits,
  CheckReport,
  Files,
} from "./types.ts";

/** Minimum interval between garbage collections of the cache. */
const GC_INTERVAL_MS = 600_000;

export interface BuilderOptions {
  readonly engine: Engine;
  /** The engine's data root. */
  readonly root: string;
  readonly run: string;
  readonly log: Logger;
  readonly cacheLimits?: CacheLimits;
}

export async function createBuilder({
  engine,
  root,
  run,
  log,
  cacheLimits = { cleared: true },
}: BuilderOptions): Promise<Builder> {
  const paths = { root: join(root, "build"), run: join(run, "build") };
  // Clean up after builds that a previous daemon left unfinished.
  clearMounts(paths.run);
  for (const dir of [paths.run, join(paths.root, "work")]) removeTree(dir);
  for (const dir of [paths.run, paths.root]) mkdirSync(dir, { recursive: true, mode: 0o700 });
  const records = new StepRecords(join(paths.root, "steps"), engine.runtime.layers, log);
  await records.load();
  const directories = new CacheMounts(join(paths.root, "mounts"));
  const sources = new ResolvedSources(join(paths.root, "sources.json"), log);
  const host: BuildHost = { engine, log, paths, sources, locks: new KeyedMutex(), now: () => Date.now() };
  const running = new Map<AbortController, Promise<unknown>>();
  const mirrors = new ContextCache(join(paths.root, "contexts"), host.now);
  const cache = buildCache(host, records, directories, mirrors);
  let tidied = host.now();
  /** Garbage-collects the cache, which grows with every build, so that users need not prune it. */
  const collectGarbage = () => {
    if (!cacheLimits.cleared || host.now() - tidied < GC_INTERVAL_MS) return;
    tidied = host.now();
    const { blocks, bsize } = statfsSync(paths.root);
    cache.prune({ ...defaultEviction(blocks * bsize), ...cacheLimits }).then(
      (gone) => gone.length > 0 && log.info("removed old build cache records", { records: gone.length }),
      (error) => log.warn("failed to garbage-collect the build cache", { error: messageOf(error) }),
    );
  };
  /**
   * Runs one job with its own working directory and keeps its layers from being collected. With `retainUntil`, the
   * result is returned immediately, but its layers are kept until that promise settles.
   */
  const during = async <T>(
    request: BuildRequest,
    onEvent: (event: BuildEvent) => void,
    job: (build: Build) => Promise<T>,
  ): Promise<T> => {
    const over = new AbortController();
    const dir = join(paths.root, "work", hexId().slice(0, 16));
    const ready = Promise.withResolvers<T>();
    const done = engine.runtime.layers.work(async (work) => {
      const result = await job(new Build(host, { records, directories }, request, onEvent, work, over, dir));
      if (request.retainUntil) {
        ready.resolve(result);
        await orAbort(request.retainUntil, AbortSignal.any([request.signal, over.signal])).catch(() => {});
      }
      return result;
    });
    const forget = () => running.delete(over);
    running.set(over, done.then(forget, forget));
    try {
      return await Promise.race([done, ready.promise]);
    } finally {
      await removeTreeLater(dir);
      collectGarbage();
    }
  };
  return {
    cache,
    mirrors,
    build: (request, onEvent) => during(request, onEvent, (build) => build.run()),
    check: (request, onEvent) => during(request, onEvent, (build) => build.check()),
    outline: (request, onEvent) => during(request, onEvent, (build) => build.outline()),
    targets: (request, onEvent) => during(request, onEvent, (build) => build.targets()),
    async [Symbol.asyncDispose]() {
      for (const over of running.keys()) over.abort(new Error("the engine is stopping"));
      await Promise.allSettled(running.values());
      records.saveUse();
    },
  };
}

type Common = Pick<BuildJob, "host" | "signal" | "emit" | "directory" | "work" | "request">;

class Build {
  readonly #host: BuildHost;
  readonly #caches: ConstructorParameters<typeof Execution>[1];
  readonly #request: BuildRequest;
  readonly #emit: (event: BuildEvent) => void;
  readonly #work: LayerWork;
  readonly #over: AbortController;
  readonly #signal: AbortSignal;
  readonly #dir: string;

  constructor(
    host: BuildHost,
    caches: ConstructorParameters<typeof Execution>[1],
    request: BuildRequest,
    emit: (event: BuildEvent) => void,
    work: LayerWork,
    over: AbortController,
    dir: string,
  ) {
    this.#host = host;
    this.#caches = caches;
    this.#request = request;
    this.#emit = emit;
    this.#work = work;
    this.#over = over;
    this.#signal = AbortSignal.any([request.signal, over.signal]);
    this.#dir = dir;
  }

  readonly #directory = (): string => {
    const path = join(this.#dir, hexId().slice(0, 12));
    // Steps may mount this directory as any user. Its parent directory keeps host users out.
    mkdirSync(path, { recursive: true, mode: 0o755 });
    return path;
  };

  get #common(): Common {
    return {
      request: this.#request,
      host: this.#host,
      signal: this.#signal,
      emit: this.#emit,
      directory: this.#directory,
      work: this.#work,
    };
  }

  async #source(): Promise<{ parsed: ParsedDockerfile; text: string; ignored: readonly string[] }> {
    const { text, ignored } = await this.#dockerfile(await contextFiles(this.#request.context, this.#common));
    return { parsed: parseDockerfile(text), text, ignored: await ignored };
  }

  /** The platform for `check` and `outline`, which examine only the first requested platform. */
  get #platform(): Platform {
    const [asked] = this.#request.platforms;
    return asked === undefined ? hostPlatform() : parsePlatform(asked);
  }

  async check(): Promise<CheckReport> {
    const request = this.#request;
    const { text, ignored } = await this.#dockerfile(await contextFiles(request.context, this.#common));
    let parsed: ParsedDockerfile;
    try {
      parsed = parseDockerfile(text);
      checkOptionsOf({ parsed, request });
    } catch (error) {
      return { findings: [], error: problemOf(error) };
    }
    const guests = new Set<string>();
    await using _ = { [Symbol.asyncDispose]: () => this.#removeTemporaryImages(guests) };
    const image = imageFinder(this.#common, this.#caches.records, guests);
    return await checkAll({ parsed, text, ignored: await ignored, platform: this.#platform, request }, image);
  }

  async outline(): Promise<BuildOutline> {
    const request = this.#request;
    const { parsed, text, ignored } = await this.#source();
    const guests = new Set<string>();
    await using _ = { [Symbol.asyncDispose]: () => this.#removeTemporaryImages(guests) };
    const image = imageFinder(this.#common, this.#caches.records, guests);
    const platform = this.#platform;
    const plan = await planBuild(parsed, { request, platform, image });
    this.#inspect({ parsed, text, ignored, platform, request }, [plan]);
    const given = (name: string) => request.buildArgs.get(name);
    return outlineOf({ parsed, text }, plan, globalArgsOf(parsed, platform, request.target, given), given);
  }

  async targets(): Promise<readonly BuildTarget[]> {
    return targetsOf(await this.#source());
  }

  /** Emits lint warnings, as BuildKit does for every build. A Dockerfile can make them fatal. */
  #inspect(job: CheckJob, plans: readonly BuildPlan[]): void {
    const stages = new Map(plans.flatMap((plan) => plan.stages).map((stage) => [stage.index, stage]));
    const found = findings(job, [...stages.values()]);
    for (const { rule, detail, first } of found) {
      const text = `${rule}: ${detail} (line ${first})`;
      this.#emit({ kind: "warning", text, line: first, detail: [aboutRule(rule)], url: ruleUrl(rule) });
    }
    if (found.length === 0 || !checkOptionsOf(job).fail) return;
    throw invalid(violation(found));
  }

  async run(): Promise<BuildResult> {
    const request = this.#request;
    const startedAt = this.#host.now();
    for (const output of request.outputs) if ("names" in output) output.names.forEach(withDefaultTag);
    const common = this.#common;
    const main = await contextFiles(request.context, common, builtinArgs(request).keepGitDir);
    const source = await this.#dockerfile(main);
    const { text } = source;
    const parsed = parseDockerfile(text);
    const platforms = request.platforms.length > 0 ? request.platforms.map(parsePlatform) : [hostPlatform()];
    const several = platforms.length > 1;
    const guests = new Set<string>();
    await using _ = { [Symbol.asyncDispose]: () => this.#removeTemporaryImages(guests) };
    const image = imageFinder(common, this.#caches.records, guests);
    const plans = await Promise.all(
      platforms.map((platform) => planBuild(parsed, { request, platform, several, image })),
    );
    const ignored = await source.ignored;
    for (const plan of plans) this.#announce(plan);
    const [platform = hostPlatform()] = platforms;
    if (!request.everyStep) this.#inspect({ parsed, text, ignored, platform, request }, plans);
    else
      for (const warning of parsed.warnings)
        this.#emit({ kind: "warning", text: warning.text, line: warning.line, detail: [] });
    await this.#emptyCacheMounts(plans);
    await using contexts = new Contexts(common, request, usedBy(plans), { files: main, ignored });
    const made = await allFinished(plans.map((plan) => this.#execute(plan, contexts, common)));
    const unused = (plans[0]?.unused ?? []).filter((name) => plans.every((plan) => plan.unused.includes(name)));
    if (unused.length > 0) {
      const names = unused.map((name) => JSON.stringify(name)).join(" ");
      this.#emit({ kind: "warning", text: `One or more build-args [${names}] were not consumed`, detail: [] });
    }
    const dockerfile = { path: request.dockerfile.path, text };
    const facts = buildFactsOf(request, plans, { dockerfile, startedAt, endedAt: this.#host.now() });
    return await results(common, made, facts);
  }

  /** Clears the cache mounts of stages that are built without the cache, except those that another build is using. */
  async #emptyCacheMounts(plans: readonly BuildPlan[]): Promise<void> {
    const request = this.#request;
    const names = plans
      .flatMap(({ stages }) => stages.filter((stage) => isUncached(request, stage)))
      .flatMap(({ steps }) => steps.flatMap(({ work }) => (work?.kind === "run" ? work.mounts : [])))
      .flatMap((mount) => (mount.type === "cache" ? cacheMountName(request, mount) : []));
    if (names.length === 0) return;
    const { directories } = this.#caches;
    for (const { id, name } of directories.list()) if (names.includes(withoutSeed(name))) await directories.remove(id);
  }

  /** Removes the build's temporary images. Layers that a result is based on are retained. */
  async #removeTemporaryImages(guests: ReadonlySet<string>): Promise<void> {
    const { images } = this.#host.engine.runtime;
    for (const id of guests) {
      const named = (await images.find(id))?.references.length;
      if (named === 0) await images.remove(id, { inUse: () => undefined }).catch(() => {});
    }
  }

  /** Executes one plan. */
  async #execute(plan: BuildPlan, contexts: Contexts, common: Common): Promise<TargetResult> {
    const job: BuildJob = {
      ...common,
      cancel: (reason) => this.#over.abort(reason),
      source: async (origin): Promise<FileSource> => {
        if (origin.kind === "context") return await contexts.get(origin.name);
        const chain =
          origin.kind === "stage"
            ? (await execution.stage(origin.stage)).chain
            : origin.kind === "image"
              ? origin.image.chain
              : "";
        const layers = await this.#host.engine.runtime.layers.directories(chain);
        const tree = new Tree(layers.length > 0 ? layers : [this.#directory()], true);
        return { id: chain, tree, known: () => undefined };
      },
    };
    const lent = await this.#importCache(common, plan);
    const execution = new Execution(job, this.#caches, lent);
    const made = await execution.run(plan);
    return { target: plan.target, platform: plan.platform, made, stages: await execution.stages() };
  }

  /** Imports cache records from the `--cache-from` sources. A source that fails is reported and skipped. */
  async #importCache(
    job: Parameters<typeof importedSteps>[0],
    { platform }: BuildPlan,
  ): Promise<Map<string, ImportedRecord>> {
    const lent = new Map<string, ImportedRecord>();
    for (const source of this.#request.cacheFrom) {
      const name = source.kind === "image" ? source.reference : source.name;
      try {
        for (const [key, record] of await importedSteps(job, source, platform)) lent.set(key, record);
      } catch (error) {
        this.#signal.throwIfAborted();
        this.#host.log.debug("failed to import the build cache", { name, error: messageOf(error) });
      }
    }
    return lent;
  }

  /**
   * Reads the Dockerfile and the ignore patterns. A Dockerfile-specific .dockerignore takes precedence over the
   * context's.
   */
  async #dockerfile(main: Files): Promise<{ text: string; ignored: Promise<readonly string[]> }> {
    const { path, files = main } = this.#request.dockerfile;
    const options = { limit: MAX_DOCKERFILE, signal: this.#signal };
    // Each read is a round trip to the client, so they run concurrently.
    const [bytes, own] = await Promise.all([files.read(path, options), files.read(`${path}.dockerignore`, options)]);
    const found = bytes ?? (path === "Dockerfile" ? await files.read("dockerfile", options) : undefined);
    if (found === undefined) {
      throw invalid(`failed to read dockerfile: open ${posix.basename(path)}: no such file or directory`);
    }
    const text = decodeText(found);
    if (text.trim() === "") throw invalid(`the Dockerfile (${path}) cannot be empty`);
    const ignored = own
      ? Promise.resolve(ignoreLines(decodeText(own)))
      : ignoredIn(main, ".dockerignore", options.signal);
    ignored.catch(() => {});
    return { text, ignored };
  }

  #announce({ args, stages }: BuildPlan): void {
    const all = [
      ...args.map((step) => ({ step, work: false })),
      ...stages.flatMap((stage) => [
        ...[{ step: stage.from, work: stage.base.kind === "image" }],
        ...stage.steps.map((step) => ({ step, work: step.work !== undefined })),
      ]),
    ];
    const steps = all.map(({ step }, index) => ({
      id: step.id,
      name: step.name,
      inputs: [],
      instruction: { index: index + 1, total: all.length, text: step.text },
    }));
    const { everyStep = false } = this.#request;
    this.#emit({ kind: "steps", steps: steps.filter((_, index) => everyStep || all[index]?.work) });
    const at = this.#host.now();
    if (everyStep) for (const { id } of args) this.#emit({ kind: "ended", step: id, at, cached: false });
  }
}

/** Like `Promise.all`, but waits for all promises even if one rejects. */
async function allFinished<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work);
  return await Promise.all(work);
}
