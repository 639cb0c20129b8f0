/** The `docker image` commands, implemented on the runtime's image store. */
import { invalid, notFound } from "../../base/errors.ts";
import { safeRegExp } from "../../base/safe-regexp.ts";
import { type Platform, parsePlatform } from "../../base/platform.ts";
import { familiar, splitReference, withDefaultTag, withTag } from "../../base/image-reference.ts";
import type { Image, Progress, RemovedPart } from "../../runtime/types.ts";
import type { Container } from "../store/container.ts";
import type { EngineContext } from "../context.ts";
import { emitPrune } from "../events.ts";
import { flag, knownFilters, labels, pruneLimit, withoutLabels } from "../filters.ts";
import { parseRfc3339, parseTimestamp } from "../time.ts";
import type { Filters, Images, Json } from "../types.ts";
import { commit } from "./commit.ts";
import { historyOf, sharedSizes } from "./history.ts";
import { containersByImage, manifestsOf, withTotalSize } from "./manifests.ts";
import { requirePlatform } from "../containers/config/platform.ts";
import { push } from "./push.ts";
import { progressStream } from "./progress-stream.ts";

const uses = ({ record }: Container, imageId: string): boolean =>
  record.imageId === imageId || record.mounts.some(({ image }) => image === imageId);

/**
 * Returns a lookup for a container that uses an image. It may be ours or belong to another engine on the same
 * containerd.
 */
async function usersOf(ctx: EngineContext): Promise<(imageId: string) => string | undefined> {
  const others = (await ctx.runtime.madeFrom()).filter(({ id }) => !ctx.registry.isOurs(id));
  return (imageId) =>
    ctx.registry.all().find((container) => uses(container, imageId))?.id ??
    ctx.registry.mayUse(imageId)[0] ??
    others.find((other) => other.imageId === imageId)?.id;
}

const missing = (ref: string): Error =>
  notFound(`No such image: ${/^sha256:|^[0-9a-f]{12,64}$/.test(ref) ? ref : withDefaultTagIfAny(ref)}`);

async function get(ctx: EngineContext, ref: string, platform?: Platform): Promise<Image> {
  const image = await ctx.runtime.images.find(ref, platform);
  if (!image) throw missing(ref);
  requirePlatform(ref, image, platform);
  return image;
}

function withDefaultTagIfAny(ref: string): string {
  try {
    return withDefaultTag(ref);
  } catch {
    return ref;
  }
}

/** Creation time in fractional milliseconds: the images of one build are created within a second. */
const created = (image: Image): number => parseRfc3339(image.created) ?? 0;

function emit(ctx: EngineContext, action: string, id: string, name: string, image?: Image): void {
  ctx.events.emit({ type: "image", action, id, attributes: { ...image?.config.Labels, name } });
}

/** An image's entry in a list. */
export const listed = (image: Image, containers: ReadonlyMap<string, readonly string[]>): Json => ({
  Containers: containers.get(image.id)?.length ?? 0,
  Created: Math.floor(created(image) / 1000),
  Id: image.id,
  Labels: image.config.Labels ?? null,
  ParentId: image.parent ?? "",
  RepoDigests: image.repoDigests.map(familiar),
  RepoTags: image.references.filter((name) => !name.includes("@")).map(familiar),
  SharedSize: -1,
  Size: image.size,
});

/** `pinnedByServices` returns the IDs of the images that swarm services depend on, which a prune must keep. */
export function createImages(ctx: EngineContext, pinnedByServices: () => Promise<ReadonlySet<string>>): Images {
  const store = ctx.runtime.images;
  return {
    async list({ filters, sharedSize = false, manifests = false }) {
      knownFilters(filters, ["before", "dangling", "label", "reference", "since", "until"]);
      const all = (await store.list()).filter(({ hidden }) => !hidden);
      const requested = referenceFilter(filters);
      // For an image with several names, list only those that match the filter.
      const found = (await select(ctx, all, filters)).map((image) => ({
        ...image,
        references: image.references.filter(requested),
        repoDigests: image.repoDigests.filter(requested),
      }));
      const shared = sharedSize ? sharedSizes(all).shared : undefined;
      const manifestsIn = manifests ? manifestsOf(ctx) : undefined;
      const containers = containersByImage(ctx);
      return await Promise.all(
        found.map(async (image) => ({
          ...listed(image, containers),
          ...(shared && { SharedSize: shared.get(image.id) ?? 0 }),
          ...(manifestsIn && withTotalSize(await manifestsIn(image))),
        })),
      );
    },

    async inspect(ref, { platform, manifests = false } = {}) {
      const image = await get(ctx, ref, platform);
      return { ...imageDocument(image), ...(manifests && { Manifests: await manifestsOf(ctx)(image) }) };
    },

    async history(ref, platform) {
      return historyOf(await get(ctx, ref, platform), await store.finder());
    },

    pull(reference, options) {
      return pull(ctx, reference, options);
    },

    async *pullAll(repository, { platform, ...access }) {
      const tags = await store.tags(repository, access);
      if (tags.length === 0) throw notFound(`there are no tags of ${repository}`);
      for (const tag of tags) yield* pull(ctx, `${repository}:${tag}`, { ...access, ...(platform && { platform }) });
    },

    push: (request) => push(ctx, request),
    async attestations(ref, { platform, types, bodies }) {
      await get(ctx, ref, platform);
      const all = await store.attestations(ref, platform);
      const wanted = all.filter(({ predicateType }) => types.length === 0 || types.includes(predicateType));
      return Promise.all(
        wanted.map(async ({ descriptor, predicateType, read }) => ({
          Descriptor: descriptor,
          PredicateType: predicateType,
          ...(bodies && { Statement: JSON.parse((await read()).toString("utf8")) }),
        })),
      );
    },

    commit: (request) => commit(ctx, request),
    login: (auth, signal) => store.login(auth, signal),

    async *load(archive, { quiet, platforms }) {
      let names: string[] = [];
      const progress = progressStream<Progress>(async (report) => {
        names = await store.load(archive, quiet ? undefined : report, platforms);
      });
      for await (const item of progress) yield { ...item };
      for (const name of names) {
        const isId = name.startsWith("sha256:");
        emit(ctx, "load", (await store.find(name))?.id ?? name, familiar(name));
        yield { stream: isId ? `Loaded image ID: ${name}\n` : `Loaded image: ${familiar(name)}\n` };
      }
    },

    async *importTar(tar, options) {
      const reference = options.reference ? withDefaultTag(options.reference) : undefined;
      const platform = options.platform ? parsePlatform(options.platform) : undefined;
      if (platform && platform.os !== "linux") throw invalid("operating system is not supported");
      const id = await store.importTar(tar, {
        config: options.config,
        ...(reference !== undefined && { reference }),
        ...(options.comment && { comment: options.comment }),
        ...(platform && { platform }),
      });
      emit(ctx, "import", id, id);
      if (reference !== undefined) emit(ctx, "tag", id, familiar(reference));
      yield { status: id };
    },

    async toSave(requested, platforms = []) {
      const references = await store.withAllTags(requested);
      const find = await store.finder();
      for (const ref of references) {
        if (!find(ref)) throw notFound(`No such image: ${ref}`);
        for (const platform of platforms) await get(ctx, ref, platform);
      }
      return references;
    },

    async save(references, out, platforms = []) {
      const find = await store.finder();
      const images = references.map((ref) => find(ref));
      await store.save(references, out, { platforms });
      for (const [index, ref] of references.entries()) emit(ctx, "save", images[index]?.id ?? ref, ref, images[index]);
    },

    async tag(ref, repo, tag) {
      const image = await get(ctx, ref);
      const target = withDefaultTag(withTag(repo, tag));
      if (splitReference(target).digest) throw invalid("refusing to create a tag with a digest reference");
      await store.tag(ref, target);
      emit(ctx, "tag", image.id, target, image);
    },

    async remove(ref, { force, platforms = [] }) {
      const image = await get(ctx, ref);
      for (const platform of platforms) requirePlatform(ref, image, platform);
      const runs = (imageId: string) =>
        ctx.registry.all().find((container) => container.up && uses(container, imageId))?.id;
      return reportRemoval(ctx, image, await store.remove(ref, { force, inUse: await usersOf(ctx), runs }));
    },

    async prune(filters) {
      knownFilters(filters, ["dangling", "label", "label!", "until"]);
      const danglingOnly = flag(filters, "dangling") ?? true;
      const before = pruneLimit(filters, ctx.clock.now());
      const pinned = await pinnedByServices();
      const inUse = await usersOf(ctx);
      const pruned = await store.prune((image) => {
        if (pinned.has(image.id) || ctx.pruneExemptions.hasImage(image)) return false;
        const tagged = image.references.some((name) => !name.includes("@"));
        if (image.hidden || (danglingOnly && tagged) || created(image) > before) return false;
        const have = image.config.Labels ?? {};
        return labels(filters, have) && withoutLabels(filters, have) && !inUse(image.id);
      });
      const deleted = pruned.flatMap(({ image, parts }) => reportRemoval(ctx, image, parts));
      const freed = pruned.reduce((sum, { bytes }) => sum + bytes, 0);
      emitPrune(ctx, "image", freed);
      return { ImagesDeleted: deleted.length ? deleted : null, SpaceReclaimed: freed };
    },

    async removeUnused(isUnwanted) {
      const inUse = await usersOf(ctx);
      const pruned = await store.prune(
        (image) => isUnwanted(image) && !inUse(image.id) && !ctx.pruneExemptions.hasImage(image),
      );
      for (const { image, parts } of pruned) reportRemoval(ctx, image, parts);
      return { count: pruned.length, bytes: pruned.reduce((sum, { bytes }) => sum + bytes, 0) };
    },

    has: async (ref) => (await store.find(ref)) !== undefined,
  };
}

/** Emits the untag and delete events of a removal, and returns them for the response. */
function reportRemoval(ctx: EngineContext, image: Image, parts: readonly RemovedPart[]): Json[] {
  for (const part of parts) {
    if ("Untagged" in part) emit(ctx, "untag", image.id, part.Untagged, image);
    else emit(ctx, "delete", part.Deleted, part.Deleted);
  }
  return parts.map((part) => ("Untagged" in part ? { Untagged: familiar(part.Untagged) } : { ...part }));
}

async function* pull(
  ctx: EngineContext,
  reference: string,
  options: Parameters<Images["pull"]>[1],
): AsyncGenerator<Progress> {
  const name = withDefaultTag(reference);
  yield* progressStream<Progress>(async (report) => {
    await ctx.runtime.images.pull(name, { ...options, onProgress: report });
  });
  emit(ctx, "pull", name, name);
}

async function select(ctx: EngineContext, all: readonly Image[], filters: Filters): Promise<Image[]> {
  let images = all.toSorted((a, b) => created(b) - created(a));
  const at = async (ref: string) => created(await get(ctx, ref));
  for (const ref of filters.get("before") ?? []) {
    const limit = await at(ref);
    images = images.filter((image) => created(image) < limit);
  }
  for (const ref of filters.get("since") ?? []) {
    const limit = await at(ref);
    images = images.filter((image) => created(image) > limit);
  }
  for (const until of filters.get("until") ?? []) {
    const limit = parseTimestamp(until, ctx.clock.now());
    images = images.filter((image) => created(image) < limit);
  }
  const dangling = flag(filters, "dangling");
  const requested = referenceFilter(filters);
  const isAny = !filters.get("reference")?.length;
  return images.filter((image) => {
    const tags = image.references.filter((name) => !name.includes("@"));
    return (
      (dangling === undefined || dangling === (tags.length === 0)) &&
      labels(filters, image.config.Labels ?? {}) &&
      (isAny || [...tags, ...image.repoDigests].some(requested))
    );
  });
}

/** Returns a predicate for the names that match the `reference` filter. */
function referenceFilter(filters: Filters): (name: string) => boolean {
  const wanted = filters.get("reference") ?? [];
  return (name) => wanted.length === 0 || wanted.some((pattern) => matchesReference(familiar(name), pattern));
}

/** Matches a shell pattern against "repo:tag", "repo@digest" or "repo". */
export function matchesReference(tag: string, wanted: string): boolean {
  const glob = safeRegExp(
    `^${wanted
      .replace(/[.+^${}()|\\]/g, "\\$&")
      .replace(/\*/g, "[^/]*")
      .replace(/\?/g, "[^/]")}$`,
  );
  return glob.test(tag) || glob.test(tag.replace(/@.*$|:[^:/]*$/, ""));
}

function imageDocument(image: Image): Json {
  const { config } = image;
  return {
    Id: image.id,
    RepoTags: image.references.filter((name) => !name.includes("@")).map(familiar),
    RepoDigests: image.repoDigests.map(familiar),
    Parent: image.parent ?? "",
    Comment: image.history.at(-1)?.comment ?? "",
    Created: image.created,
    Container: image.container ?? "",
    DockerVersion: "",
    Author: image.author ?? "",
    Config: {
      Hostname: "",
      Domainname: "",
      User: config.User ?? "",
      AttachStdin: false,
      AttachStdout: false,
      AttachStderr: false,
      Tty: false,
      OpenStdin: false,
      StdinOnce: false,
      Image: "",
      OnBuild: null,
      ...config,
      Env: config.Env ?? [],
      Cmd: config.Cmd ?? null,
      Entrypoint: config.Entrypoint ?? null,
      Volumes: config.Volumes ?? null,
      WorkingDir: config.WorkingDir ?? "",
      Labels: config.Labels ?? null,
    },
    Architecture: image.architecture,
    ...(image.variant && { Variant: image.variant }),
    Os: image.os,
    Size: image.size,
    VirtualSize: image.size,
    GraphDriver: { Data: null, Name: "overlay2" },
    RootFS: { Type: "layers", Layers: image.layers },
    Metadata: { LastTagTime: image.taggedAt ?? "0001-01-01T00:00:00Z" },
  };
}
