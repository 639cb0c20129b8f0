/** Generates the configuration document of the finished image, with its history and inline cache metadata. Pure. */
import { builtinArgs } from "./builtin-args.ts";
import { cacheNote } from "./cache/inline.ts";
import type { TargetResult } from "./execute.ts";
import type { BuildRequest } from "./types.ts";

/**
 * Timestamps are those at which the layers were written, so a fully cached build produces the same image. An
 * instruction without a layer inherits the previous timestamp. SOURCE_DATE_EPOCH overrides all of them.
 */
export function imageConfig({ target: { draft }, platform, made }: TargetResult, request: BuildRequest): Uint8Array {
  const { epoch } = builtinArgs(request);
  const fixed = epoch === undefined ? undefined : new Date(epoch).toISOString();
  let created = draft.created;
  const history = draft.history.map((entry, index) => {
    if (!made.written.has(index) && entry.created) {
      created = entry.created;
      return entry;
    }
    const at = made.written.get(index);
    created = fixed ?? (at === undefined ? created : new Date(at).toISOString());
    const { empty_layer: _, ...rest } = entry;
    const empty = made.written.has(index) ? at === undefined : entry.empty_layer;
    return { ...(created && { created }), ...rest, ...(empty && { empty_layer: true }) };
  });
  created = fixed ?? created;
  const { author, config } = draft;
  // Sort the labels: clients send them in random order, and the image's id is the digest of this document.
  const labels = Object.entries(request.labels).sort(([a], [b]) => (a < b ? -1 : 1));
  const all = { ...config.Labels, ...Object.fromEntries(labels) };
  // Recipes (see `cache/chain-keys.ts`) are stored only on request, because they make the image ID depend on other
  // stages even if the resulting files are the same.
  const steps = made.steps.map((step) => ({
    ...step,
    at: epoch ?? step.at,
    recipe: request.inlineCache ? step.recipe : undefined,
  }));
  const document = {
    architecture: platform.architecture,
    ...(platform.variant && { variant: platform.variant }),
    ...(author && { author }),
    config: { ...config, ...(Object.keys(all).length > 0 && { Labels: all }) },
    ...(created && { created }),
    history,
    ...cacheNote(steps),
    os: platform.os,
    rootfs: { type: "layers", diff_ids: made.diffIds },
  };
  return Buffer.from(JSON.stringify(document));
}
