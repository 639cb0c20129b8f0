/** Collects a build's inputs from its plans, for provenance. Pure, except for generating the build ID. */
import { hexId } from "../../base/id.ts";
import { isRemote } from "../plan/stage.ts";
import type { BuildPlan, FoundImage, StagePlan } from "../plan/types.ts";
import type { BuildRequest } from "../types.ts";
import { type BuildFacts, type Material, packageUrl } from "./provenance.ts";

export function buildFactsOf(
  { context, namedContexts = new Map() }: Pick<BuildRequest, "context" | "namedContexts">,
  plans: readonly BuildPlan[],
  known: Pick<BuildFacts, "dockerfile" | "startedAt" | "endedAt">,
): BuildFacts {
  const stages = plans.flatMap((plan) => plan.stages);
  const images = new Map(stages.flatMap((stage) => imagesOf(stage).map((image) => [image.manifest, image] as const)));
  const remotes = [...new Set(stages.flatMap(remoteSources))].map((uri): Material => ({ uri }));
  const used = new Set(plans.flatMap((plan) => [...plan.used.keys()]));
  const others = [...used].flatMap((name) => (namedContexts.get(name)?.kind === "files" ? [name] : []));
  const locals = context.kind === "files" ? ["context", "dockerfile", ...others] : others;
  const materials = [...images.values()].map(materialOf);
  return {
    ...known,
    id: hexId().slice(0, 25),
    materials: [...materials, ...remotes],
    // The list is complete only if every input has a digest. Client files have none, and remote sources only a URL.
    complete: locals.length === 0 && context.kind !== "archive" && context.kind !== "remote" && remotes.length === 0,
    locals,
    context: context.kind === "remote" ? { uri: context.url } : undefined,
  };
}

function imagesOf({ base, steps }: StagePlan): FoundImage[] {
  const origins = steps.flatMap(({ work }) => {
    if (work?.kind === "copy") return [work.origin];
    return work?.kind === "run" ? work.mounts.map(({ origin }) => origin) : [];
  });
  const others = origins.flatMap((origin) => (origin.kind === "image" ? [origin.image] : []));
  return base.kind === "image" ? [base.image, ...others] : others;
}

const remoteSources = ({ steps }: StagePlan): string[] =>
  steps.flatMap(({ work }) => (work?.kind === "copy" ? work.sources.filter(isRemote) : []));

function materialOf({ reference, manifest, platform }: FoundImage): Material {
  const [algorithm = "", hex = ""] = manifest.split(":");
  return { uri: packageUrl(reference, platform), digest: { [algorithm]: hex } };
}
