/** Produces the outputs of a finished build: an image in the store, an image archive, or files. */

import { join } from "node:path";
import type { Readable } from "node:stream";
import { formatPlatform, hostPlatform, runsOn } from "../base/platform.ts";
import { normalise, withDefaultTag } from "../base/image-reference.ts";
import { archiveStream } from "../engine/files/tar.ts";
import type { IndexEntry } from "../runtime/types.ts";
import { attestationOf } from "./attest/manifest.ts";
import { type BuildFacts, provenanceOf } from "./attest/provenance.ts";
import { builtinArgs, isSplit } from "./builtin-args.ts";
import { exportCache } from "./cache/remote.ts";
import type { TargetResult } from "./execute.ts";
import { imageConfig } from "./image.ts";
import type { BuildJob } from "./run/host.ts";
import { type Mounted, mountSeveral } from "./run/overlay.ts";
import type { BuildResult, BuiltImage } from "./types.ts";
import { packTree } from "../engine/files/pack-tree.ts";
import { HeldFile } from "../runtime/paths/held-file.ts";
import { namesIn } from "../base/storage/file.ts";

type ResultJob = Pick<BuildJob, "host" | "request" | "work" | "emit">;

export async function results(job: ResultJob, made: readonly TargetResult[], facts: BuildFacts): Promise<BuildResult> {
  const { host, request } = job;
  const built = made.map((variant) => {
    const { chain, layers } = variant.made;
    return { platform: variant.platform, config: imageConfig(variant, request), chain, layers };
  });
  const result: { -readonly [K in keyof BuildResult]: BuildResult[K] } = { built };
  const images = request.outputs.filter((output) => output.kind === "image");
  const archive = request.outputs.find((output) => output.kind === "archive");
  const { images: store } = host.engine.runtime;
  if (images.length > 0 || archive) {
    const before = new Set(archive ? (await store.list()).map(({ id }) => id) : []);
    const names = images.flatMap((output) => output.names.map(withDefaultTag));
    const all = [...names, ...(archive?.names ?? [])].map(normalise);
    const { id, manifest, index } = await makeImage(job, built, { names: [...new Set(all)], facts });
    // Skip tags that are already correct, to avoid waiting for the disk.
    for (const name of names) {
      const there = await store.find(name);
      if (there?.id !== id || there.indexes?.[normalise(name)] !== index) await host.engine.images.tag(id, name, "");
    }
    result.image = { id, manifest, names };
    if (archive) result.archive = resultArchive(job, id, archive.names, before.has(id) || images.length > 0);
  }
  for (const target of request.cacheTo ?? []) {
    const cache = await exportCache(job, made, target);
    if (cache) result.cache = cache;
  }
  if (request.outputs.some(({ kind }) => kind === "files")) result.files = await resultFiles(job, made);
  if (request.outputs.some(({ kind }) => kind === "directory")) result.directory = await resultDirectory(job, made);
  return result;
}

/** Stores the image. With several platforms or an attestation it gets an index, whose digest is returned as `index`. */
async function makeImage(
  { work, request }: ResultJob,
  parts: readonly BuiltImage[],
  { names, facts }: { readonly names: readonly string[]; readonly facts: BuildFacts },
): Promise<{ id: string; manifest: IndexEntry["manifest"]; index?: string }> {
  const [only] = parts;
  if (!only) throw new Error("nothing was built");
  const { provenance } = request;
  if (parts.length === 1 && !provenance && !builtinArgs(request).multiPlatform)
    return await work.image({ ...only, names: [] });
  const entries: IndexEntry[] = [];
  for (const part of parts) entries.push({ manifest: await work.member(part), platform: part.platform });
  if (provenance) {
    for (const { manifest, platform } of [...entries]) {
      const statement = provenanceOf({ names, platform, manifest: manifest.digest }, provenance, facts);
      entries.push(await attestationOf(work, manifest, statement));
    }
  }
  const main = parts.find(({ platform }) => runsOn(hostPlatform(), platform)) ?? only;
  const { id, index } = await work.index(main, entries);
  return { id, manifest: index, index: index.digest };
}

/** Mounts the result while the build still holds its layers. The caller owns the mount. */
async function resultDirectory({ host }: ResultJob, all: readonly TargetResult[]): Promise<Mounted> {
  const trees = new Map<string, readonly string[]>();
  for (const { platform, made } of all) {
    trees.set(formatPlatform(platform).replaceAll("/", "_"), await host.engine.runtime.layers.directories(made.chain));
  }
  return mountSeveral(host.paths.run, trees);
}

/** Streams the image as an archive. Unless `stays` is set, the image is then removed from the store. */
function resultArchive({ host }: ResultJob, id: string, names: readonly string[], stays: boolean): Readable {
  const { images, runtime } = host.engine;
  return archiveStream(async (out) => {
    try {
      await runtime.images.save([id], out, { names });
    } finally {
      if (!stays) await images.remove(id, { force: false });
    }
  });
}

async function resultFiles(job: ResultJob, all: readonly TargetResult[]): Promise<Readable> {
  const mounted = await resultDirectory(job, all);
  const [only = ""] = isSplit(job.request) ? [] : namesIn(mounted.path);
  return archiveStream(async (out) => {
    try {
      using root = HeldFile.trusted(join(mounted.path, only));
      await packTree(root, out);
    } finally {
      mounted[Symbol.dispose]();
    }
  });
}
