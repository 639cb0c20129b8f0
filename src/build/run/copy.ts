/** COPY, ADD and the directory of a WORKDIR: files put into an open layer. */
import { posix } from "node:path";
import type { Readable } from "node:stream";
import { invalid } from "../../base/errors.ts";
import { extract } from "../../engine/containers/extract.ts";
import type { CommittedLayer, OpenLayer } from "../../runtime/types.ts";
import { Composer, type Owner, type PutOptions } from "../files/compose.ts";
import { digestOf } from "../files/digest.ts";
import { Patterns } from "../files/patterns.ts";
import { rawOf } from "../files/raw.ts";
import { type Selected, select } from "../files/select.ts";
import { Tree } from "../files/tree.ts";
import { isRemote } from "../plan/stage.ts";
import type { CopyWork, DirectoryWork } from "../plan/types.ts";
import { openArchive } from "./archive.ts";
import { type Fetched, fetchRemote } from "./fetch.ts";
import type { BuildJob } from "./host.ts";
import { mountLayers } from "./overlay.ts";
import { modeOf, ownerOf } from "./owner.ts";
import type { Ground } from "./run.ts";

/** The files of one COPY, found and fetched; their digest tells whether the step was done before. */
export interface Gathered {
  readonly tree: Tree;
  readonly selected: readonly Selected[];
  readonly fetched: readonly Fetched[];
  readonly digest: string;
}

/** What of a COPY or ADD comes from its origin, and is not fetched from elsewhere. */
export const localSources = ({ sources }: CopyWork): string[] => sources.filter((source) => !isRemote(source));

export async function gather(job: BuildJob, work: CopyWork): Promise<Gathered> {
  const local = localSources(work);
  const nothing = { tree: new Tree([], false), known: () => undefined };
  // A client sends no file that nobody asks for.
  const { tree, known } = local.length > 0 ? await job.source(work.origin) : nothing;
  const selected = select(tree, local, work);
  const fetched: Fetched[] = [];
  for (const source of work.sources.filter(isRemote)) fetched.push(await fetchRemote(job, source, work));
  const options = { known, exclude: new Patterns(work.exclude), signal: job.signal };
  const digests = [await digestOf(tree, selected, options), ...fetched.map(({ digest }) => digest)];
  return { tree, selected, fetched, digest: digests.join() };
}

export async function copyStep(
  job: BuildJob,
  work: CopyWork,
  files: Gathered,
  ground: Ground,
): Promise<CommittedLayer> {
  const layer = await job.work.open(ground.chain);
  try {
    const composer = new Composer(layer);
    const options: PutOptions = {
      owner: ownerFor(work, layer.lower),
      mode: work.chmod ? modeOf(work.chmod) : undefined,
      made: /^[0-7]+$/.test(work.chmod) ? Number.parseInt(work.chmod, 8) : undefined,
      exclude: new Patterns(work.exclude),
      signal: job.signal,
    };
    const archives: Readable[] = [];
    const plain: Selected[] = [];
    for (const one of files.selected) {
      const archive = (work.unpack ?? work.add) ? await openArchive(one.node, job.signal) : undefined;
      if (archive) archives.push(archive);
      else plain.push(one);
    }
    await composer.put(files.tree, plain, work.dest, options);
    for (const { name, tree, file } of files.fetched) {
      if (tree) {
        const node = tree.root;
        await composer.put(
          tree,
          [{ target: "", node, path: "", parents: [] }],
          `${work.dest.replace(/\/$/, "")}/`,
          options,
        );
      } else if (file !== undefined) {
        const node = file.child(file.root, rawOf(name));
        const archive = node && work.unpack ? await openArchive(node, job.signal) : undefined;
        if (archive) archives.push(archive);
        const found = node && !archive ? [{ target: rawOf(name), node, path: rawOf(name), parents: [] }] : [];
        await composer.put(file, found, work.dest, { ...options, mode: options.mode ?? (() => 0o600) });
      }
    }
    for (const { name, content } of work.documents) composer.write(work.dest, name, content, options);
    checkDestination(work, layer);
    if (archives.length > 0) await unpackInto(job, layer, composer, work, archives, options.owner);
    return await job.work.commit(layer, ground.diffIds);
  } catch (error) {
    await job.work.discard(layer);
    throw error;
  }
}

/** Where it has become a file, each source took the place of the one before. */
function checkDestination({ add, sources, documents, dest }: CopyWork, { upper, lower }: OpenLayer): void {
  if (sources.length + documents.length < 2) return;
  const found = new Tree([upper, ...lower], true).find(rawOf(dest), true);
  if (!found || found.node.stat.isDirectory()) return;
  throw invalid(
    `When using ${add ? "ADD" : "COPY"} with more than one source file, the destination must be a directory and end with a /`,
  );
}

/** What comes from the client is root's; what comes from an image keeps its owner. */
function ownerFor({ chown, origin }: CopyWork, layers: readonly string[]): Owner | undefined {
  if (chown) return ownerOf(chown, layers);
  return origin.kind === "context" ? { uid: 0, gid: 0 } : undefined;
}

export async function directoryStep(job: BuildJob, work: DirectoryWork, ground: Ground): Promise<CommittedLayer> {
  const layer = await job.work.open(ground.chain);
  try {
    new Composer(layer).directory(work.path, work.user ? ownerOf(work.user, layer.lower) : undefined);
    return await job.work.commit(layer, ground.diffIds);
  } catch (error) {
    await job.work.discard(layer);
    throw error;
  }
}

/** Through a mount of the whole image: what an archive says of a directory that is a link there goes where that leads. */
async function unpackInto(
  job: BuildJob,
  layer: OpenLayer,
  composer: Composer,
  { dest, chown }: CopyWork,
  archives: readonly Readable[],
  owner: Owner | undefined,
): Promise<void> {
  composer.directory(dest, owner);
  const writable = { upper: layer.upper, work: posix.join(posix.dirname(layer.upper), "work") };
  await using mounted = mountLayers(job.host.paths.run, layer.lower, writable);
  for (const archive of archives) await extract(mounted.path, dest, archive, chown && owner ? { owner } : {});
}
