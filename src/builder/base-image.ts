/** Resolves base images from the local store or a registry. */
import { messageOf, notFound } from "../base/errors.ts";
import { normalPlatform, runsOn } from "../base/platform.ts";
import { familiar, withDefaultTag, splitDomain } from "../base/image-reference.ts";
import { sha256 } from "../runtime/images/content.ts";
import type { Image, Progress } from "../runtime/types.ts";
import type { ImagePlace, PlanOptions } from "./plan/plan.ts";
import { formatPlatform, host as hostPlatform, type Platform } from "./plan/platform.ts";
import { stepId } from "./plan/stage.ts";
import type { FoundImage } from "./plan/types.ts";
import type { BuildJob } from "./run/host.ts";
import type { BuiltImage } from "./types.ts";
import { canonicalContextName } from "./plan/named-contexts.ts";

type ImageJob = Pick<BuildJob, "host" | "request" | "signal" | "emit" | "work">;

/**
 * Resolves each image once for all plans of a build. `guests` collects temporary images: untagged ones that were
 * imported from the client for this build only.
 */
export function imageFinder(job: ImageJob, guests: Set<string>): PlanOptions["image"] {
  const found = new Map<string, Promise<FoundImage>>();
  return (place, platform, name) => {
    if (place.kind === "built") return builtImage(job, place.images, platform, name ?? "");
    const key = `${formatPlatform(platform)} ${place.kind === "image" ? place.reference : place.digest}`;
    const known = found.get(key) ?? findImage(job, place, platform, name ?? "", guests);
    found.set(key, known);
    known.catch(() => {});
    return known;
  };
}

/** Selects a platform's image from another build's result. As in BuildKit, a sole image serves every platform. */
async function builtImage(
  { work }: ImageJob,
  images: readonly BuiltImage[],
  platform: Platform,
  name: string,
): Promise<FoundImage> {
  const same = images.filter(
    (candidate) => candidate.platform.os === platform.os && candidate.platform.architecture === platform.architecture,
  );
  const image =
    same.find((candidate) => candidate.platform.variant === platform.variant) ??
    same[0] ??
    (images.length === 1 ? images[0] : undefined);
  if (!image) throw notFound(`${name} was not built for ${formatPlatform(platform)}`);
  for (const layer of image.layers) await work.use(image.chain, layer);
  const id = sha256(image.config);
  return { ...image, id, manifest: id, reference: name };
}

async function findImage(
  job: ImageJob,
  place: Exclude<ImagePlace, { kind: "built" }>,
  platform: Platform,
  called: string,
  guests: Set<string>,
): Promise<FoundImage> {
  const { host, request, signal, emit } = job;
  const { images } = host.engine.runtime;
  const reference = place.kind === "image" ? canonicalContextName(place.reference) : `${called}@${place.digest}`;
  const name =
    place.kind === "image"
      ? `[internal] load metadata for ${reference}`
      : `[context ${called}] load metadata for ${reference}`;
  const step = stepId(-1, 2, `${formatPlatform(platform)} ${name}`);
  emit({ kind: "steps", steps: [{ id: step, name, inputs: [] }] });
  emit({ kind: "started", step, at: host.now() });
  const find = async (): Promise<Image> => {
    if (place.kind === "layout") {
      const before = new Set((await images.list()).map(({ id }) => id));
      const id = await images.take(place.source, place.digest, { platform: formatPlatform(platform), signal });
      if (!before.has(id)) guests.add(id);
      const taken = await images.find(id);
      if (taken) return taken;
      throw new Error(`${called} was imported from the client but is missing from the image store`);
    }
    const here = request.pull ? undefined : await images.find(place.reference, platform);
    const fits = here && (fitting(here, platform) || !isPlatformRequested(job, platform));
    return fits ? here : await pull(job, step, place.reference, platform);
  };
  try {
    const found = await find();
    emit({ kind: "ended", step, at: host.now(), cached: false });
    return { ...(await job.work.base(found.id)), id: found.id, reference, platform: normalPlatform(found) };
  } catch (error) {
    emit({ kind: "ended", step, at: host.now(), cached: false, error: messageOf(error) });
    throw error;
  }
}

const fitting = (image: Image, { os, architecture }: Platform): boolean =>
  image.os === os && image.architecture === architecture;

/** An image of another platform is accepted unless a platform was requested. */
const isPlatformRequested = ({ request }: ImageJob, platform: Platform): boolean =>
  request.platforms.length > 0 || formatPlatform(platform) !== formatPlatform(hostPlatform());

/** Returns the registry host by which credentials are looked up. */
export const registryOf = (name: string): string => splitDomain(name).domain;

async function pull(job: ImageJob, step: string, reference: string, platform: Platform): Promise<Image> {
  const { host, request, signal, emit } = job;
  const name = withDefaultTag(reference);
  const auth = await request.client.registryAuth?.(registryOf(name));
  const startedAt = host.now();
  const onProgress = ({ id, status, progressDetail }: Progress) => {
    if (id === undefined) return;
    const { current = 0, total = 0 } = progressDetail ?? {};
    emit({ kind: "progress", step, id, action: status.toLowerCase(), current, total, startedAt });
  };
  const options = { platform: formatPlatform(platform), signal, ...(auth && { auth }) };
  if (!runsOn(hostPlatform(), platform)) {
    // Pull an image for a foreign platform without its tag, so that the tag keeps naming an image that runs here.
    const id = await host.engine.runtime.images.pull(name, { ...options, onProgress, unnamed: true });
    const found = await host.engine.runtime.images.find(id);
    if (found) return found;
  }
  for await (const progress of host.engine.images.pull(name, options)) onProgress(progress);
  const found = await host.engine.runtime.images.find(name);
  if (!found) throw new Error(`${familiar(name)} was pulled but is missing from the image store`);
  return found;
}
