/**
 * Inline cache: metadata in an image's configuration about the steps that built it, which `--cache-from` reads. Keys
 * depend only on content, so they are valid on every host.
 */
import * as z from "zod";
import { chainIds } from "../../runtime/images/manifest.ts";
import type { BaseImage, LayerWork } from "../../runtime/types.ts";
import type { StepRecord } from "./records.ts";

/** The cache metadata of one step. An image lists its steps from the lowest layer up. */
export interface DoneStep {
  readonly keys: readonly string[];
  /** Number of image layers after this step. */
  readonly layers: number;
  readonly wrote: boolean;
  readonly description: string;
  /** Milliseconds since the epoch. */
  readonly at: number;
  /** Set for a step that reads from other stages (`chain-keys.ts`). */
  readonly recipe?: string | undefined;
}

const shape = z.object({
  "skein.cache.v1": z.array(
    z.object({
      keys: z.array(z.string().regex(/^[0-9a-f]{64}$/)).min(1),
      layers: z.int().min(0),
      wrote: z.boolean(),
      description: z.string(),
      at: z.number(),
      recipe: z.string().optional(),
    }),
  ),
});

export const cacheNote = (steps: readonly DoneStep[]): Partial<z.infer<typeof shape>> =>
  steps.length > 0 ? { "skein.cache.v1": steps.map((step) => ({ ...step, keys: [...step.keys] })) } : {};

export function inlineCacheSteps(config: Uint8Array): readonly DoneStep[] {
  const read = shape.safeParse(JSON.parse(Buffer.from(config).toString("utf8")));
  return read.success ? read.data["skein.cache.v1"] : [];
}

/** A cache record imported from an image. Only the build that named the image trusts it. */
export interface ImportedRecord extends Pick<StepRecord, "id" | "keys" | "chain" | "layer" | "createdAt"> {
  /** The parent layer chain. */
  readonly parent: string;
  /** Downloads the step's layer from the image's source. */
  readonly fetch?: (work: LayerWork) => Promise<void>;
}

/** The steps of an image, by each of their keys and by their recipes. */
export function inlineCacheRecords({ config, layers }: BaseImage): ReadonlyMap<string, ImportedRecord> {
  const chains = chainIds(layers.map(({ diffId }) => diffId));
  const lent = new Map<string, ImportedRecord>();
  for (const { keys, layers: height, wrote, at, recipe } of inlineCacheSteps(config)) {
    const [id = "", ...more] = keys;
    const layer = wrote ? layers[height - 1] : undefined;
    const chain = height === 0 ? "" : chains[height - 1];
    if (chain === undefined || (wrote && !layer)) continue;
    const parent = wrote ? (chains[height - 2] ?? "") : chain;
    const record = { id, keys: more, chain, parent, createdAt: at, ...(layer && { layer }) };
    for (const key of recipe ? [...keys, recipe] : keys) lent.set(key, record);
  }
  return lent;
}
