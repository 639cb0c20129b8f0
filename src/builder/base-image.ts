/** Resolves base images from the local store or a registry. */
import { messageOf, notFound } from "../base/errors.ts";
import { normalPlatform, runsOn } from "../base/platform.ts";
import { familiar, withDefaultTag, splitDomain } from "../base/image-reference.ts";
import { sha256 } from "../runtime/images/content.ts";
import { parseConfig } from "../runtime/images/manifest.ts";
import type { BaseImage, Image, Progress } from "../runtime/types.ts";
import { type BaseLookup, resolveBase } from "./base-cache.ts";
import type { StepRecords } from "./cache/records.ts";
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
export function imageFinder(job: ImageJob, records: StepRecords, guests: Set<string>): PlanOptions["image"] {
  const found = new Map<string, Promise<FoundImage>>();
  return (place, platform, name) => {
    if (place.kind === "built") return builtImage(job, place.images, platform, name ?? "");
    const key = `${formatPlatform(platform)} ${place.kind === "image" ? place.reference : place.digest}`;
    const known = found.get(key) ?? findImage(job, records, place, platform, name ?? "", guests);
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
  records: StepRecords,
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
  const find = async (): Promise<BaseImage> => {
    if (place.kind === "layout") {
      const before = new Set((await images.list()).map(({ id }) => id));
      const id = await images.take(place.source, place.digest, { platform: formatPlatform(platform), signal });
      if (!before.has(id)) guests.add(id);
      return await job.work.base(id);
    }
    const here = await images.find(place.reference, platform);
    const local = here && (fitting(here, platform) || !isPlatformRequested(job, platform)) ? here : undefined;
    // An image's ID is not a reference that a registry could resolve.
    if (local?.id === `sha256:${place.reference.replace("sha256:", "")}`) return await job.work.base(local.id);
    const access = () => accessOf(job, step, reference, platform);
    if (request.tagsBases) {
      return await job.work.base(
        local && !request.pull ? local.id : await pull(job, place.reference, platform, await access()),
      );
    }
    const resolved = await resolveBase({ ...job, records, reference, platform, access }, local);
    return resolved ?? (await job.work.base(local?.id ?? ""));
  };
  try {
    const found = await find();
    emit({ kind: "ended", step, at: host.now(), cached: false });
    return { ...found, id: sha256(found.config), reference, platform: normalPlatform(parseConfig(found.config)) };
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

type Access = Awaited<ReturnType<BaseLookup["access"]>>;

async function accessOf(job: ImageJob, step: string, reference: string, platform: Platform): Promise<Access> {
  const { host, request, signal, emit } = job;
  const auth = await request.client.registryAuth?.(registryOf(reference));
  const startedAt = host.now();
  const onProgress = ({ id, status, progressDetail }: Progress) => {
    if (id === undefined) return;
    const { current = 0, total = 0 } = progressDetail ?? {};
    emit({ kind: "progress", step, id, action: status.toLowerCase(), current, total, startedAt });
  };
  return { platform: formatPlatform(platform), signal, onProgress, ...(auth && { auth }) };
}

/** Pulls a base into the image store, and returns its ID. */
async function pull({ host }: ImageJob, reference: string, platform: Platform, access: Access): Promise<string> {
  const name = withDefaultTag(reference);
  // Pull an image for a foreign platform without its tag, so that the tag keeps naming an image that runs here.
  if (!runsOn(hostPlatform(), platform))
    return await host.engine.runtime.images.pull(name, { ...access, unnamed: true });
  for await (const progress of host.engine.images.pull(name, access)) access.onProgress?.(progress);
  const found = await host.engine.runtime.images.find(name);
  if (!found) throw new Error(`${familiar(name)} was pulled but is missing from the image store`);
  return found.id;
}
