/**
 * Computes a step's recipe: a key over everything that leads to the step, known before anything runs. An image does not
 * contain the layers of the stages that it copied from. Recipes let a build that imports the image's cache match the
 * copying steps without building those stages.
 */
import { isSeeded } from "../plan/mounts.ts";
import type { CopyWork, Origin, PlannedMount, StagePlan, StepPlan, Work } from "../plan/types.ts";
import type { BuildRequest } from "../types.ts";
import { copiesContextFiles, isUncached, cacheKeyOf } from "./keys.ts";

/** A part of a step that reads files from a context, image or other stage. */
export type LayerConsumer = CopyWork | PlannedMount;

export function layerConsumersIn(work: Work | undefined): LayerConsumer[] {
  if (work?.kind === "copy") return [work];
  return work?.kind === "run" ? work.mounts.filter((mount) => mount.type === "bind" || isSeeded(mount)) : [];
}

export class ChainKeys {
  readonly #request: BuildRequest;
  readonly #digestOf: (consumer: LayerConsumer) => Promise<string>;
  readonly #known = new Map<StepPlan, Promise<string | undefined>>();

  /** `digestOf` returns the digest of the files that are read from a context. */
  constructor(request: BuildRequest, digestOf: (consumer: LayerConsumer) => Promise<string>) {
    this.#request = request;
    this.#digestOf = digestOf;
  }

  /**
   * Returns the recipe of a stage up to the step `last`. Returns undefined if this or a preceding stage is built
   * without the cache, or if input files are unavailable; the step that needs them reports that error.
   */
  async of(stage: StagePlan, last = stage.steps.at(-1)): Promise<string | undefined> {
    const done = last && this.#known.get(last);
    if (done) return await done;
    if (isUncached(this.#request, stage)) return undefined;
    let recipe = await this.#ofOrigin(stage.base);
    for (const step of stage.steps) {
      if (recipe === undefined) break;
      const known = this.#known.get(step) ?? this.#after(recipe, step.work).catch(() => undefined);
      this.#known.set(step, known);
      recipe = await known;
      if (step === last) break;
    }
    return recipe;
  }

  async #after(before: string, work: Work | undefined): Promise<string | undefined> {
    if (!work) return before;
    const inputs = ["recipe"];
    for (const consumer of layerConsumersIn(work)) {
      const isFiles = "sources" in consumer ? copiesContextFiles(consumer) : consumer.origin.kind === "context";
      const input = isFiles ? await this.#digestOf(consumer) : await this.#ofOrigin(consumer.origin);
      if (input === undefined) return undefined;
      inputs.push(input);
    }
    return cacheKeyOf(before, work, inputs, this.#request);
  }

  async #ofOrigin(origin: Origin): Promise<string | undefined> {
    if (origin.kind === "stage") return await this.of(origin.stage);
    return origin.kind === "image" ? origin.image.chain : "";
  }
}
