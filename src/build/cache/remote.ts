/**
 * The build cache outside this host: in a repository of a registry, or in a directory of the client. It is an index of images,
 * one for each stage, and each of them tells its steps as every image made here does (`inline.ts`). Of what lies there only
 * the layers are fetched that a build uses.
 */
import { invalid, messageOf } from "../../base/errors.ts";
import { sha256 } from "../../runtime/images/content.ts";
import { chainIds, parseConfig, parseIndex, parseManifest } from "../../runtime/images/manifest.ts";
import type { BaseImage, BlobSource, IndexEntry, LayerWork } from "../../runtime/types.ts";
import type { TargetResult } from "../execute.ts";
import type { BuildJob } from "../run/host.ts";
import type { CacheTarget } from "../types.ts";
import { cacheNote, type ImportedRecord, inlineCacheRecords } from "./inline.ts";

/** A configuration has no more. */
const MAX_CONFIG = 32 * 1024 * 1024;

/** The steps that are told of below a digest, by each of their keys. */
export async function importCache(source: BlobSource, digest: string): Promise<ReadonlyMap<string, ImportedRecord>> {
  const { bytes } = await source.manifest(digest);
  const lent = new Map<string, ImportedRecord>();
  if ("manifests" in JSON.parse(bytes.toString("utf8"))) {
    for (const { digest: member, platform } of parseIndex(bytes).manifests) {
      if (platform?.os === "unknown") continue;
      for (const [key, record] of await importCache(source, member)) lent.set(key, record);
    }
    return lent;
  }
  const { config, layers } = parseManifest(bytes);
  const document = await documentOf(source, config);
  const diffIds = parseConfig(document).rootfs.diff_ids ?? [];
  if (diffIds.length !== layers.length) throw invalid(`${digest}: ${layers.length} layers, ${diffIds.length} diff ids`);
  const chains = chainIds(diffIds);
  const image: BaseImage = {
    config: document,
    layers: layers.map((blob, place) => ({ diffId: diffIds[place] ?? "", blob })),
    ...{ chain: chains.at(-1) ?? "", manifest: digest },
  };
  for (const [key, record] of inlineCacheRecords(image)) {
    const { layer, chain } = record;
    const below = diffIds.slice(0, chains.indexOf(chain));
    lent.set(key, layer ? { ...record, fetch: (work) => work.take(source, layer, below) } : record);
  }
  return lent;
}

async function documentOf(source: BlobSource, { digest, size }: { digest: string; size: number }): Promise<Buffer> {
  if (size > MAX_CONFIG) throw invalid(`the configuration ${digest} is too large`);
  const parts: Uint8Array[] = [];
  let length = 0;
  for await (const part of source.blob(digest, size)) {
    length += part.length;
    if (length > size) throw invalid(`the configuration ${digest} is larger than it says`);
    parts.push(part);
  }
  const bytes = Buffer.concat(parts);
  if (sha256(bytes) !== digest) throw invalid(`the content of ${digest} has another digest`);
  return bytes;
}

type CacheJob = Pick<BuildJob, "work" | "host" | "tell">;

/** Puts the steps of a build there; gives the digest of it all. */
export async function exportCache(
  { work, host, tell }: CacheJob,
  all: readonly TargetResult[],
  { name, whole, ignoreErrors, open }: CacheTarget,
): Promise<IndexEntry["manifest"] | undefined> {
  const step = `exporting cache to ${name}`;
  tell({ kind: "steps", steps: [{ id: step, name: step, inputs: [] }] });
  tell({ kind: "started", step, at: host.now() });
  try {
    const index = await indexOf(work, all, whole);
    await work.send(index, await open());
    tell({ kind: "ended", step, at: host.now(), cached: false });
    return index;
  } catch (error) {
    tell({ kind: "ended", step, at: host.now(), cached: false, error: messageOf(error) });
    if (ignoreErrors) return undefined;
    throw error;
  }
}

async function indexOf(work: LayerWork, all: readonly TargetResult[], whole: boolean): Promise<IndexEntry["manifest"]> {
  const entries: IndexEntry[] = [];
  for (const { platform, made, stages } of all) {
    const { os, architecture, variant } = platform;
    for (const { steps, layers, diffIds } of whole ? stages : [made]) {
      if (steps.length === 0) continue;
      const config = {
        ...{ architecture, os, ...(variant && { variant }), config: {} },
        rootfs: { type: "layers", diff_ids: diffIds },
        ...cacheNote(steps),
      };
      const manifest = await work.member({ config: Buffer.from(JSON.stringify(config)), layers });
      if (!entries.some((entry) => entry.manifest.digest === manifest.digest)) {
        entries.push({ manifest, platform });
      }
    }
  }
  return await work.list(entries);
}
