/** Executes COPY, ADD and WORKDIR by writing files into an open layer. */
import { posix } from "node:path";
import type { Readable } from "node:stream";
import { invalid } from "../../base/errors.ts";
import { extract } from "../../engine/files/extract.ts";
import type { CommittedLayer, OpenLayer } from "../../runtime/types.ts";
import { rawOf } from "../../runtime/paths/byte-paths.ts";
import { digestOf } from "../files/digest.ts";
import { LayerFileWriter, type Owner, type PutOptions } from "../files/layer-writer.ts";
import { Patterns } from "../files/patterns.ts";
import { type Selected, select, selectionLimits } from "../files/select.ts";
import { Tree } from "../../runtime/paths/tree.ts";
import { isRemote } from "../plan/stage.ts";
import type { CopyWork, DirectoryWork } from "../plan/types.ts";
import { openIfArchive } from "./archive.ts";
import { resolveRemote } from "./fetch.ts";
import type { BuildJob } from "./host.ts";
import { mountLayers } from "./overlay.ts";
import { modeOf, resolveOwner } from "./owner.ts";
import type { Fetched } from "./remote.ts";
import type { RunEnvironment } from "./run.ts";

/** The resolved sources of one COPY. Their digest is part of the cache key. */
export interface Gathered {
  readonly digest: string;
  /** Fetches the remote sources. The result has another digest if one of them has changed meanwhile. */
  load(): Promise<LoadedSources>;
}

export interface LoadedSources {
  /** In the order of the sources: a later one overwrites an earlier one. */
  readonly parts: readonly Part[];
  readonly digest: string;
}

interface Part {
  readonly kind: "local" | "download" | "repository";
  readonly tree: Tree;
  readonly selected: readonly Selected[];
}

/** Returns the sources of a COPY or ADD that are not URLs. */
export const localSources = ({ sources }: CopyWork): string[] => sources.filter((source) => !isRemote(source));

export async function gather(job: BuildJob, work: CopyWork): Promise<Gathered> {
  const local = localSources(work);
  const nothing = { tree: new Tree([], false), known: () => undefined };
  // Open the origin only for local sources, so that an ADD of URLs requests no files from the client.
  const { tree, known } = local.length > 0 ? await job.source(work.origin) : nothing;
  const sources: (Part | Awaited<ReturnType<typeof resolveRemote>>)[] = [];
  const limits = selectionLimits(job.signal);
  for (const source of work.sources) {
    if (isRemote(source)) sources.push(await resolveRemote(job, job.host.sources, source, work));
    else sources.push({ kind: "local", tree, selected: await select(tree, [source], work, limits) });
  }
  const selected = sources.flatMap((source) => ("fetch" in source ? [] : source.selected));
  const localDigest = await digestOf(tree, selected, {
    known,
    exclude: new Patterns(work.exclude),
    signal: job.signal,
  });
  const digestWith = (all: readonly (Part | { digest: string })[]) =>
    [localDigest, ...all.flatMap((source) => ("digest" in source ? source.digest : []))].join();
  const load = async () => {
    const loaded: (Part | Fetched)[] = [];
    for (const source of sources) loaded.push("fetch" in source ? await source.fetch() : source);
    return {
      parts: loaded.map((source) => ("digest" in source ? partOf(source) : source)),
      digest: digestWith(loaded),
    };
  };
  return { digest: digestWith(sources), load };
}

function partOf({ name, tree, file }: Fetched): Part {
  if (tree) return { kind: "repository", tree, selected: [{ target: "", node: tree.root, path: "", parents: [] }] };
  const path = rawOf(name);
  const node = file?.child(file.root, path);
  if (!file || !node) throw new Error(`the download of ${name} is missing`);
  return { kind: "download", tree: file, selected: [{ target: path, node, path, parents: [] }] };
}

export async function copyStep(
  job: BuildJob,
  work: CopyWork,
  files: LoadedSources,
  ground: RunEnvironment,
): Promise<CommittedLayer> {
  const layer = await job.work.open(ground.chain);
  try {
    let writer = new LayerFileWriter(layer);
    const owner = ownerFor(work, layer.lower);
    const chosen = work.chown ? owner : undefined;
    const options: PutOptions = {
      owner,
      mode: work.chmod ? modeOf(work.chmod) : undefined,
      made: { owner: chosen, mode: /^[0-7]+$/.test(work.chmod) ? Number.parseInt(work.chmod, 8) : undefined },
      exclude: new Patterns(work.exclude),
      signal: job.signal,
    };
    for (const { tree, selected, kind } of files.parts) {
      const unpacks = kind !== "repository" && (work.unpack ?? (work.add && kind === "local"));
      const dest = kind === "repository" ? work.dest.replace(/\/?$/, "/") : work.dest;
      for (const selection of selected) {
        const archive = unpacks ? await openIfArchive(selection.node, job.signal) : undefined;
        if (!archive) {
          await writer.put(tree, [selection], dest, options);
          continue;
        }
        writer.directory(dest, chosen);
        await unpackInto(job, layer, dest, archive, chosen);
        // The writer's cached view of the layer is stale: unpacking may have replaced a directory with a link.
        writer = new LayerFileWriter(layer, { link: false });
      }
    }
    for (const { name, content } of work.documents) writer.write(work.dest, name, content, options);
    checkDestination(work, layer);
    return await job.work.commit(layer, ground.diffIds);
  } catch (error) {
    await job.work.discard(layer);
    throw error;
  }
}

/**
 * Rejects several sources if the destination became a file, because each source would have overwritten the previous
 * one.
 */
function checkDestination({ add, sources, documents, dest }: CopyWork, { upper, lower }: OpenLayer): void {
  if (sources.length + documents.length < 2) return;
  const found = new Tree([upper, ...lower], true).find(rawOf(dest), true);
  if (!found || found.node.stat.isDirectory()) return;
  throw invalid(
    `When using ${add ? "ADD" : "COPY"} with more than one source file, the destination must be a directory and end with a /`,
  );
}

/** Files from the client are owned by root; files from an image keep their owner. */
function ownerFor({ chown, origin }: CopyWork, layers: readonly string[]): Owner | undefined {
  if (chown) return resolveOwner(chown, layers);
  return origin.kind === "context" ? { uid: 0, gid: 0 } : undefined;
}

export async function directoryStep(
  job: BuildJob,
  work: DirectoryWork,
  ground: RunEnvironment,
): Promise<CommittedLayer> {
  const layer = await job.work.open(ground.chain);
  try {
    new LayerFileWriter(layer).directory(work.path, work.user ? resolveOwner(work.user, layer.lower) : undefined);
    return await job.work.commit(layer, ground.diffIds);
  } catch (error) {
    await job.work.discard(layer);
    throw error;
  }
}

/**
 * Unpacks through a mount of the whole image, so that archive entries follow the image's symbolic links to directories.
 */
async function unpackInto(
  job: BuildJob,
  layer: OpenLayer,
  dest: string,
  archive: Readable,
  owner: Owner | undefined,
): Promise<void> {
  const writable = { upper: layer.upper, work: posix.join(posix.dirname(layer.upper), "work") };
  await using mounted = mountLayers(job.host.paths.run, layer.lower, writable);
  await extract(mounted.path, dest, archive, owner ? { owner } : {});
}
