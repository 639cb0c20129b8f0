/**
 * Base images that have no local tag. As in BuildKit, they are resolved at their registry and stored in the build cache,
 * where no tag can hide a newer version.
 */
import { messageOf, SkeinError } from "../base/errors.ts";
import { familiar, parseReference, repositoryOf, withDefaultTag } from "../base/image-reference.ts";
import { formatPlatform, type Platform } from "../base/platform.ts";
import type { BaseImage, Image, LayerWork } from "../runtime/types.ts";
import { builtinArgs } from "./builtin-args.ts";
import type { StepRecords } from "./cache/records.ts";
import { sourceKeyOf } from "./cache/resolved-sources.ts";
import type { BuildJob } from "./run/host.ts";

/** How long a registry may take to resolve a tag if the cache has an earlier version. */
const RESOLVE_TIMEOUT_MS = 10_000;
/** The services of a project keep their bases separately, because only some of them may pull. */
const SERVICE_LABEL = "com.docker.compose.service";

export interface BaseLookup extends Pick<BuildJob, "host" | "request" | "signal" | "emit" | "work"> {
  readonly records: StepRecords;
  readonly reference: string;
  readonly platform: Platform;
  /** The options for a request to the registry. They need a round trip to the client. */
  readonly access: () => Promise<Parameters<LayerWork["pull"]>[1]>;
}

/** Returns the base to build on, or undefined if that is `local`, the image in the store with the base's name. */
export async function resolveBase(lookup: BaseLookup, local: Image | undefined): Promise<BaseImage | undefined> {
  const { host, request } = lookup;
  const { digest } = parseReference(lookup.reference);
  if (digest !== undefined) return local ? undefined : await cachedOrPulled(lookup, digest);
  const { keepBases } = builtinArgs(request);
  const key = keepBases && tagKeyOf(lookup, keepBases, request.labels[SERVICE_LABEL] ?? "");
  const kept = key && !request.pull ? host.sources.get(key) : undefined;
  const keep = (resolved: string, version = "") => key && host.sources.set(key, { digest: resolved, version });
  // A local tag wins, unless an earlier build with `keepBases` has pulled past this very image.
  if (local && !request.pull && kept?.version !== local.id) {
    const prefix = withDigest(lookup, "");
    keep(local.repoDigests.find((name) => name.startsWith(prefix))?.slice(prefix.length) ?? "");
    return undefined;
  }
  if (kept?.digest) {
    try {
      return await cachedOrPulled(lookup, kept.digest);
    } catch (error) {
      if (!isRefusal(error)) throw error;
      warn(
        lookup,
        `the version of the previous build is no longer available, so the current one is used: ${messageOf(error)}`,
      );
    }
  }
  const current = await currentBase(lookup);
  keep(current.digest, local?.id);
  return current.base;
}

/** The version that the tag has now, or the last one that it had if the registry is unavailable. */
async function currentBase(lookup: BaseLookup): Promise<{ digest: string; base: BaseImage }> {
  const { host, request, signal } = lookup;
  const key = tagKeyOf(lookup);
  const last = request.pull ? undefined : host.sources.get(key);
  const fallback = last && (await cached(lookup, last.digest));
  const access = await lookup.access();
  const limited = fallback ? AbortSignal.any([signal, AbortSignal.timeout(RESOLVE_TIMEOUT_MS)]) : signal;
  try {
    const digest = await host.engine.runtime.images.resolve(lookup.reference, { ...access, signal: limited });
    const base = (digest === last?.digest && fallback) || (await cachedOrPulled(lookup, digest));
    host.sources.set(key, { digest, version: "" });
    return { digest, base };
  } catch (error) {
    if (!fallback || signal.aborted || isRefusal(error)) throw error;
    warn(lookup, `failed to check for a newer version, so the one in the build cache is used: ${messageOf(error)}`);
    return { digest: last.digest, base: fallback };
  }
}

/** Whether the registry has answered that it lacks the image, or denies access to it. */
const isRefusal = (error: unknown): boolean => error instanceof SkeinError && error.code === "notFound";

const warn = ({ emit, reference }: BaseLookup, text: string): void =>
  emit({ kind: "warning", text: `${familiar(reference)}: ${text}`, detail: [] });

const tagKeyOf = ({ platform, reference }: BaseLookup, ...scope: string[]): string =>
  sourceKeyOf("tag", withDefaultTag(reference), formatPlatform(platform), scope);

const withDigest = ({ reference }: BaseLookup, digest: string): string =>
  `${repositoryOf(parseReference(reference))}@${digest}`;

const recordKeyOf = (lookup: BaseLookup, digest: string): string =>
  sourceKeyOf("base", withDigest(lookup, digest), formatPlatform(lookup.platform));

async function cached(lookup: BaseLookup, digest: string): Promise<BaseImage | undefined> {
  const { host, records, work } = lookup;
  const record = records.find(recordKeyOf(lookup, digest));
  const base = record?.layer && (await work.stored(record.layer.blob.digest));
  if (!record || !base || !(await records.isWhole(record))) return undefined;
  records.used([record], host.now());
  return base;
}

function cachedOrPulled(lookup: BaseLookup, digest: string): Promise<BaseImage> {
  const { host, records, work } = lookup;
  const key = recordKeyOf(lookup, digest);
  return host.locks.run(key, async () => {
    const known = await cached(lookup, digest);
    if (known) return known;
    const name = withDigest(lookup, digest);
    const { base, manifest, size } = await work.pull(name, await lookup.access());
    // The record's blob is the manifest, which retains the configuration and all layers.
    const layer = { diffId: base.layers.at(-1)?.diffId ?? "", blob: manifest };
    await records.add(
      [key],
      { chain: base.chain, layer, size },
      { parent: "", description: `pulled from ${name}`, createdAt: host.now() },
    );
    return base;
  });
}
