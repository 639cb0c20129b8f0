/** Runs BuildKit's Dockerfile checks, taking the base of each stage into account. */
import type { InputBudget } from "../base/budget.ts";
import { messageOf } from "../base/errors.ts";
import { formatPlatform } from "../base/platform.ts";
import { checkDockerfile, type DockerfileFinding, type StageBase } from "./dockerfile/check.ts";
import type { ParsedDockerfile } from "./dockerfile/commands.ts";
import { DockerfileError } from "./dockerfile/lines.ts";
import { type CheckOptions, readCheckOptions } from "./dockerfile/rules.ts";
import { rawOf } from "../runtime/paths/byte-paths.ts";
import { Patterns } from "./files/patterns.ts";
import { defaultArgsOf, globalArgsOf } from "./plan/globals.ts";
import { DEFAULT_PATH, draftOf } from "./plan/image-config.ts";
import { type PlanOptions, planBuild } from "./plan/plan.ts";
import type { Platform } from "./plan/platform.ts";
import type { StagePlan } from "./plan/types.ts";
import type { CheckReport } from "./types.ts";
import { dockerfileBudget } from "./dockerfile/budget.ts";
import { matchingBudget } from "./files/glob.ts";

export interface CheckJob {
  readonly parsed: ParsedDockerfile;
  readonly text: string;
  readonly ignored: readonly string[];
  readonly platform: Platform;
  readonly request: PlanOptions["request"];
}

const ARGUMENT = "BUILDKIT_DOCKERFILE_CHECK";

/** Returns the check options from the Dockerfile and the client. */
export const checkOptionsOf = ({ parsed, request }: Pick<CheckJob, "parsed" | "request">): CheckOptions =>
  readCheckOptions(request.buildArgs.get(ARGUMENT) ?? parsed.check ?? "");

/** Lints the Dockerfile with the enabled rules. Rules that need a stage's base only run on `stages`. */
export function findings(job: CheckJob, stages: readonly StagePlan[]): DockerfileFinding[] {
  const { parsed, text, platform, request } = job;
  const { isEnabled } = checkOptionsOf(job);
  const patterns = new Patterns(job.ignored);
  const budget = matchingBudget();
  return checkDockerfile({
    parsed,
    text,
    globals: globalArgsOf(parsed, platform, request.target, (name) => request.buildArgs.get(name)),
    defaults: defaultArgsOf(parsed, platform, request.target),
    stageBases: new Map(stages.map((stage) => [stage.index, stageBaseOf(parsed, stage, platform)])),
    given: (name) => request.buildArgs.get(name),
    ignores:
      job.ignored.length === 0 || patterns.hasExceptions ? undefined : (path) => isIgnored(patterns, path, budget),
    isEnabled,
  });
}

/** Returns the error message for a Dockerfile whose findings are fatal. */
export const violation = (found: readonly DockerfileFinding[]): string =>
  `lint violation found for rules: ${[...new Set(found.map(({ rule }) => rule))].join(", ")}`;

function stageBaseOf(parsed: ParsedDockerfile, { base, index }: StagePlan, platform: Platform): StageBase {
  if (base.kind === "stage") return { stage: base.stage.index };
  if (base.kind === "nothing") return { variables: new Map([["PATH", DEFAULT_PATH]]), shell: false };
  const { config } = draftOf(base.image.config);
  const asked = parsed.stages[index]?.platform !== "";
  return {
    variables: new Map([["PATH", DEFAULT_PATH], ...(config.Env ?? []).map(variableOf)]),
    shell: (config.Shell?.length ?? 0) > 0,
    ...(!asked && { platforms: { image: formatPlatform(base.image.platform), wanted: formatPlatform(platform) } }),
  };
}

function variableOf(entry: string): readonly [name: string, value: string] {
  const equals = entry.indexOf("=");
  return equals < 0 ? [entry, ""] : [entry.slice(0, equals), entry.slice(equals + 1)];
}

/** Whether .dockerignore excludes a path. This only decides a warning, so it returns false once the budget is spent. */
function isIgnored(patterns: Patterns, path: string, budget: InputBudget): boolean {
  if (!budget.trySpend(0)) return false;
  try {
    return patterns.matchesPath(rawOf(path), budget);
  } catch (error) {
    if (budget.trySpend(0)) throw error;
    return false;
  }
}

export const problemOf = (error: unknown): NonNullable<CheckReport["error"]> => ({
  message: messageOf(error),
  line: error instanceof DockerfileError ? error.line : 0,
});

/**
 * Implements `docker build --check`. Without a target, all stages are checked. An error that would fail the build is
 * part of the report.
 */
export async function checkAll(job: CheckJob, image: PlanOptions["image"]): Promise<CheckReport> {
  const { parsed, platform, request } = job;
  const targets = request.target === "" ? parsed.stages.map((_, index) => String(index)) : [request.target];
  const stages = new Map<number, StagePlan>();
  let error: CheckReport["error"];
  // Allow a larger budget, because each target plans the stages that it depends on again.
  const budget = dockerfileBudget(Math.min(targets.length, 4));
  for (const target of targets) {
    try {
      const plan = await planBuild(parsed, { request: { ...request, target }, platform, image, budget });
      for (const stage of plan.stages) stages.set(stage.index, stage);
    } catch (failure) {
      error ??= problemOf(failure);
      if (!budget.trySpend(0)) break;
    }
  }
  const found = findings(job, [...stages.values()]);
  if (found.length > 0 && checkOptionsOf(job).fail) error ??= { message: violation(found), line: 0 };
  return { findings: found, ...(error && { error }) };
}
