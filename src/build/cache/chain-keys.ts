/**
 * The recipe of a step: one key for all that leads to it, known before anything runs. An image has no layers of the stages that it
 * copied from. By their recipes a build that takes its cache from the image finds the steps that copied, and need not make those stages.
 */
import { isSeeded } from "../plan/mounts.ts";
import type { CopyWork, Origin, PlannedMount, StagePlan, StepPlan, Work } from "../plan/types.ts";
import type { BuildRequest } from "../types.ts";
import { hasFiles, isUncached, keyOf } from "./keys.ts";

/** What of a step takes files from elsewhere. */
export type LayerConsumer = CopyWork | PlannedMount;

export function layerConsumersIn(work: Work | undefined): LayerConsumer[] {
  if (work?.kind === "copy") return [work];
  return work?.kind === "run" ? work.mounts.filter((mount) => mount.type === "bind" || isSeeded(mount)) : [];
}

export class ChainKeys {
  readonly #request: BuildRequest;
  readonly #digestOf: (taker: LayerConsumer) => Promise<string>;
  readonly #known = new Map<StepPlan, Promise<string | undefined>>();

  /** `digestOf`: of the files that are taken from a context. */
  constructor(request: BuildRequest, digestOf: (taker: LayerConsumer) => Promise<string>) {
    this.#request = request;
    this.#digestOf = digestOf;
  }

  /** Undefined where a stage on the way is to be made in any case, or files cannot be had: their step tells why. */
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
    for (const taker of layerConsumersIn(work)) {
      const isFiles = "sources" in taker ? hasFiles(taker) : taker.origin.kind === "context";
      const input = isFiles ? await this.#digestOf(taker) : await this.#ofOrigin(taker.origin);
      if (input === undefined) return undefined;
      inputs.push(input);
    }
    return keyOf(before, work, inputs, this.#request);
  }

  async #ofOrigin(origin: Origin): Promise<string | undefined> {
    if (origin.kind === "stage") return await this.of(origin.stage);
    return origin.kind === "image" ? origin.image.chain : "";
  }
}
