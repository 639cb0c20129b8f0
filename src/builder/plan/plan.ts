/**
 * Plans a build from a Dockerfile: the required stages, their bases and all their steps. Invalid or unsupported input
 * is rejected here, before the first step runs.
 */
import { posix } from "node:path";
import { invalid, messageOf } from "../../base/errors.ts";
import { parseReference } from "../../base/image-reference.ts";
import type { DockerfileCommand, ParsedDockerfile, Stage, Written } from "../dockerfile/commands.ts";
import { DockerfileError, readDockerfile } from "../dockerfile/lines.ts";
import { parseCommand } from "../dockerfile/parse.ts";
import { nearest } from "../../base/spelling.ts";
import { hint } from "../dockerfile/suggest.ts";
import type { BuildRequest, Context } from "../types.ts";
import { expandGlobal, globalArgsOf } from "./globals.ts";
import { continued, draftOf, emptyDraft, type ImageDraft } from "./image-config.ts";
import { type NamedContext, namedContext } from "./named-contexts.ts";
import { formatPlatform, type Platform, parsePlatform } from "./platform.ts";
import { StagePlanner, stepId } from "./stage.ts";
import type { BuildPlan, FoundImage, Origin, StagePlan } from "./types.ts";
import { dockerfileBudget, ITEM_COST } from "../dockerfile/budget.ts";
import type { InputBudget } from "../../base/budget.ts";

export interface PlanOptions {
  readonly request: Pick<BuildRequest, "target" | "buildArgs" | "allow" | "namedContexts"> &
    Partial<Pick<BuildRequest, "platforms">>;
  readonly platform: Platform;
  /** The build has further plans for other platforms. */
  readonly several?: boolean;
  /** Set if several plans share a budget. */
  readonly budget?: InputBudget;
  /** Finds or pulls a base image. `name` is its name in the Dockerfile, if it is a named context. */
  readonly image: (place: ImagePlace, platform: Platform, name?: string) => Promise<FoundImage>;
}

export function planBuild(parsed: ParsedDockerfile, options: PlanOptions): Promise<BuildPlan> {
  return new Planner(parsed, options).plan();
}

/** The location of an image. */
export type ImagePlace = Extract<Context, { kind: "image" | "layout" | "built" }>;

const isImage = (context: Context): context is ImagePlace => ["image", "layout", "built"].includes(context.kind);

const isScratch = (context: Context | undefined): boolean =>
  context?.kind === "image" && context.reference === "scratch";

const withoutPlatform = (key: string): string => key.replace(/::.*/, "");

/** The step that turns the files of a context into the base of a stage. */
function copyAll(context: string, { source: { first, last } }: Stage): DockerfileCommand & Written {
  const flags = [`--from=${context}`];
  const source = { keyword: "COPY", flags, rest: "/ /", documents: [], text: `COPY ${flags} / /`, first, last };
  return { ...parseCommand(source, "\\"), source };
}

/** Each stage copies its base's configuration. In memory, a copy takes about this many times its size as JSON. */
const CONFIG_COPY_COST = 4;

interface Planned {
  readonly plan: StagePlan;
  readonly args: ReadonlyMap<string, string>;
  readonly variables: ReadonlyMap<string, string>;
  /** ONBUILD triggers for the stages that are based on this one. */
  readonly triggers: readonly string[];
}

class Planner {
  readonly #parsed: ParsedDockerfile;
  readonly #options: PlanOptions;
  readonly #platform: Platform;
  readonly #globalArgs: ReadonlyMap<string, string>;
  readonly #budget: InputBudget;
  readonly #asked = new Set<string>();
  readonly #planned = new Map<number, Promise<Planned>>();
  readonly #used = new Map<string, Set<string>>();

  constructor(parsed: ParsedDockerfile, options: PlanOptions) {
    this.#parsed = parsed;
    this.#options = options;
    this.#budget = options.budget ?? dockerfileBudget();
    const { request } = options;
    this.#platform = options.platform;
    this.#globalArgs = globalArgsOf(parsed, this.#platform, request.target, (name) => this.#given(name));
  }

  #given(name: string): string | undefined {
    if (this.#options.request.buildArgs.has(name)) this.#asked.add(name);
    return this.#options.request.buildArgs.get(name);
  }

  #expand(text: string, line: number): string {
    return expandGlobal(this.#parsed, this.#globalArgs, text, line, this.#budget);
  }

  async plan(): Promise<BuildPlan> {
    const { stages } = this.#parsed;
    const { target: requested, buildArgs } = this.#options.request;
    const index = requested === "" ? stages.length - 1 : this.#stageNamed(requested, stages.length);
    if (index === undefined) {
      const names = stages.map(({ name }) => name).filter(Boolean);
      throw invalid(`target stage ${JSON.stringify(requested)} could not be found${hint(nearest(requested, names))}`);
    }
    const target = (await this.#stage(index)).plan;
    const needed = await Promise.all([...this.#planned].sort(([a], [b]) => a - b).map(([, planned]) => planned));
    const proxies = /^(?:https?|ftp|no|all)_proxy$/i;
    const args = this.#parsed.args.map(({ source: { text, first, last } }, place) => ({
      id: stepId(-2, place, this.#scope + text),
      name: text,
      description: text,
      text,
      lines: { first, last },
      entry: undefined,
    }));
    return {
      target,
      platform: this.#imagePlatform(target.platform),
      args,
      stages: needed.map(({ plan }) => plan),
      unused: [...buildArgs.keys()].filter(
        (name) =>
          !this.#asked.has(name) &&
          !proxies.test(name) &&
          !/^BUILDKIT_|^(?:SOURCE_DATE_EPOCH|SKEIN_KEEP_BASES)$/.test(name),
      ),
      used: new Map([...this.#used].map(([name, paths]) => [name, paths.has("/") ? undefined : [...paths]])),
    };
  }

  /** A platform that the client requested becomes the image's platform, regardless of the last stage's base. */
  #imagePlatform(own: Platform): Platform {
    if (!this.#options.request.platforms?.length) return own;
    const { os, architecture, variant } = this.#platform;
    return variant === "" && os === own.os && architecture === own.architecture ? own : this.#platform;
  }

  #named(name: string, platform: Platform): NamedContext | undefined {
    return name === "" ? undefined : namedContext(this.#options.request.namedContexts, name, platform);
  }

  /** Finds a stage before `limit` by name or index. If names repeat, the last one wins. */
  #stageNamed(name: string, limit: number): number | undefined {
    const found = this.#parsed.stages.findLastIndex((stage, at) => at < limit && stage.name === name.toLowerCase());
    if (found >= 0) return found;
    return /^\d{1,6}$/.test(name) && Number(name) < limit ? Number(name) : undefined;
  }

  #stage(index: number): Promise<Planned> {
    const known = this.#planned.get(index);
    if (known) return known;
    const stage = this.#parsed.stages[index];
    if (!stage) throw invalid(`invalid stage index ${index}`);
    const planned = this.#planStage(index, stage);
    this.#planned.set(index, planned);
    planned.catch(() => {});
    return planned;
  }

  /** Distinguishes the steps of different platforms. */
  get #scope(): string {
    return this.#options.several ? `${formatPlatform(this.#platform)} ` : "";
  }

  /** Returns the platform label of a step: "linux/arm64", or "linux/amd64->arm64" for a cross build. */
  #shownPlatform(platform: Platform): string {
    if (!this.#options.several) return "";
    const own = formatPlatform(platform);
    const target = formatPlatform(this.#platform);
    return own === target ? own : `${own}->${target.replace(`${platform.os}/`, "")}`;
  }

  #image(place: ImagePlace, platform: Platform, name?: string): Promise<FoundImage> {
    return this.#options.image(place, platform, name);
  }

  async #planStage(index: number, stage: Stage): Promise<Planned> {
    const line = stage.source.first;
    const name = this.#expand(stage.base, line);
    if (name === "") throw new DockerfileError(line, `base name (${stage.base}) should not be blank`);
    const platform = stage.platform ? this.#platformOf(stage, line) : this.#platform;
    // A context with the name of a stage replaces the whole stage.
    const replacement = this.#named(stage.name, platform);
    const base = await this.#base(name, index, platform, replacement);
    const triggers = replacement ? [] : base.triggers.map((text) => this.#trigger(text, stage));
    const own = [
      ...(base.files === undefined ? [] : [copyAll(base.files, stage)]),
      ...(replacement ? [] : stage.commands),
    ];
    const commands = [...triggers, ...own];
    const origins = await this.#origins(commands, index, platform);
    const draft: ImageDraft = base.draft;
    delete draft.config.OnBuild;
    const shown = this.#parsed.stages.length > 1 ? stage.name || `stage-${index}` : "";
    const writers = commands.filter(({ kind }) => ["run", "copy", "add", "workdir"].includes(kind)).length;
    const planner = new StagePlanner(
      {
        index,
        shown,
        where: this.#shownPlatform(platform),
        scope: this.#scope,
        token: this.#parsed.token,
        draft,
        budget: this.#budget,
        buildArgs: this.#options.request.buildArgs,
        globalArgs: this.#globalArgs,
        inherited: base.args,
        variables: base.variables,
        allow: this.#options.request.allow,
        origin: (from) => origins.get(from) ?? { kind: "nothing" },
        uses: (origin, path) => this.#uses(origin, path),
        onArgUsed: (arg) => this.#asked.add(arg),
      },
      writers + (base.plan.kind === "image" ? 1 : 0),
    );
    const { source } = stage;
    const from = {
      id: stepId(index, 0, this.#scope + source.text),
      ...(base.plan.kind === "image"
        ? planner.named(`FROM ${base.plan.image.reference}`)
        : { name: `FROM ${name}`, description: `FROM ${name}` }),
      text: source.text,
      lines: { first: source.first, last: source.last },
      entry: undefined,
    };
    for (const command of triggers) planner.add(command, true);
    for (const command of own) planner.add(command, false);
    const plan: StagePlan = {
      index,
      name: stage.name || `stage-${index}`,
      platform: draft.platform,
      base: base.plan,
      from,
      steps: planner.steps,
      args: planner.args,
      draft,
    };
    return { plan, args: planner.args, variables: planner.variables, triggers: draft.config.OnBuild ?? [] };
  }

  #platformOf(stage: Stage, line: number): Platform {
    const text = this.#expand(stage.platform, line);
    if (text === "") throw new DockerfileError(line, `empty platform value from expression ${stage.platform}`);
    return parsePlatform(text);
  }

  async #base(
    name: string,
    index: number,
    platform: Platform,
    replacement: NamedContext | undefined,
  ): Promise<{
    plan: StagePlan["base"];
    draft: ImageDraft;
    args: ReadonlyMap<string, string>;
    variables: ReadonlyMap<string, string>;
    triggers: readonly string[];
    /** The context whose files are the base. */
    files?: string;
  }> {
    const earlier = this.#parsed.stages.findLastIndex((stage, at) => at < index && stage.name === name.toLowerCase());
    const { key = name, context: named } = replacement ?? this.#named(name, platform) ?? {};
    if (earlier >= 0 && !named) {
      const { plan, ...rest } = await this.#stage(earlier);
      const items = plan.draft.history.length + rest.variables.size;
      this.#budget.spend(JSON.stringify(plan.draft.config).length * CONFIG_COPY_COST + items * ITEM_COST);
      return { plan: { kind: "stage", stage: plan }, draft: continued(plan.draft), ...rest };
    }
    const none = { args: new Map<string, string>(), variables: new Map<string, string>(), triggers: [] };
    // BuildKit ignores the platform of FROM scratch.
    if (name === "scratch" && !replacement)
      return { plan: { kind: "nothing" }, draft: emptyDraft(this.#platform), ...none };
    const empty = { plan: { kind: "nothing" }, draft: emptyDraft(platform), ...none } as const;
    if (isScratch(named)) return empty;
    if (named && !isImage(named)) return { ...empty, files: withoutPlatform(key) };
    if (!named) this.#checkName(name, index);
    const image = await this.#image(named ?? { kind: "image", reference: name }, platform, withoutPlatform(key));
    this.#budget.spend(image.config.length * CONFIG_COPY_COST);
    const draft = draftOf(image.config);
    return { plan: { kind: "image", image }, draft, ...none, triggers: draft.config.OnBuild ?? [] };
  }

  #checkName(name: string, index: number): void {
    // The name is an image ID.
    if (/^[a-f0-9]{64}$/.test(name)) return;
    try {
      parseReference(name);
    } catch (error) {
      const line = this.#parsed.stages[index]?.source.first ?? 0;
      throw new DockerfileError(line, `failed to parse stage name ${JSON.stringify(name)}: ${messageOf(error)}`);
    }
  }

  #trigger(text: string, stage: Stage): DockerfileCommand & Written {
    this.#budget.spend((text.length + ITEM_COST) * ITEM_COST);
    const { instructions, token } = readDockerfile(text);
    const [source, ...more] = instructions;
    if (!source || more.length > 0) throw invalid("onbuild trigger should be a single expression");
    const { first, last } = stage.source;
    return { ...parseCommand(source, token), source: { ...source, first, last } };
  }

  /** Resolves the `--from` sources of COPY and of mounts concurrently. */
  async #origins(
    commands: readonly (DockerfileCommand & Written)[],
    index: number,
    platform: Platform,
  ): Promise<ReadonlyMap<string, Origin>> {
    const names = new Map<string, number>([["", 0]]);
    for (const command of commands) {
      const line = command.source.first;
      if (command.kind === "copy") names.set(command.from, line);
      if (command.kind !== "run") continue;
      for (const mount of command.mounts) names.set(/(?:^|,)"?from=([^,"]*)/i.exec(mount)?.[1] ?? "", line);
    }
    const found = [...names].map(
      async ([name, line]) => [name, await this.#origin(name, index, platform, line)] as const,
    );
    return new Map(await Promise.all(found));
  }

  async #origin(name: string, index: number, platform: Platform, line: number): Promise<Origin> {
    if (name === "") return { kind: "context", name: "" };
    if (/\$./.test(name)) {
      throw new DockerfileError(
        line,
        "variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a workaround",
      );
    }
    const stage = this.#stageNamed(name, index);
    const { key = name, context: named } = this.#named(name, platform) ?? {};
    if (named) {
      if (isScratch(named)) return { kind: "nothing" };
      if (!isImage(named)) return { kind: "context", name: key };
      return { kind: "image", image: await this.#image(named, platform, name) };
    }
    if (stage !== undefined) return { kind: "stage", stage: (await this.#stage(stage)).plan };
    if (name === "scratch") return { kind: "nothing" };
    if (/^\d+$/.test(name)) throw new DockerfileError(line, `invalid stage index ${name}`);
    if (this.#stageNamed(name, this.#parsed.stages.length) !== undefined) {
      throw new DockerfileError(
        line,
        `cannot copy from stage ${JSON.stringify(name)}, it needs to be defined before current stage`,
      );
    }
    return { kind: "image", image: await this.#image({ kind: "image", reference: name }, platform) };
  }

  #uses(origin: Origin, path: string): void {
    if (origin.kind !== "context") return;
    const paths = this.#used.get(origin.name) ?? new Set();
    this.#used.set(origin.name, paths.add(posix.resolve("/", path).slice(1) || "/"));
  }
}
