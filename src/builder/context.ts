/** The contexts of one build. Each is fetched once, when a step first needs it. */

import type { Readable } from "node:stream";
import { messageOf, notFound } from "../base/errors.ts";
import { decodeText } from "../base/text-encoding.ts";
import { rawOf } from "../runtime/paths/byte-paths.ts";
import { ignoreLines } from "./files/patterns.ts";
import { Tree } from "../runtime/paths/tree.ts";
import { gitOf } from "./plan/git-url.ts";
import { stepId } from "./plan/stage.ts";
import type { BuildPlan } from "./plan/types.ts";
import { openIfArchive } from "./run/archive.ts";
import { download, fetchRemote } from "./run/fetch.ts";
import type { BuildJob, FileSource } from "./run/host.ts";
import type { Fetching } from "./run/remote.ts";
import { tarFiles } from "./sources/tar.ts";
import type { BuildRequest, Context, Files, FileTree } from "./types.ts";

const MAX_IGNORE = 1024 * 1024;

type ContextJob = Pick<BuildJob, "signal" | "directory" | "emit" | "host" | "request">;

/** Returns the files of a context, fetching a git repository or HTTP archive if necessary. */
export async function contextFiles(
  context: Context,
  job: Fetching & { readonly request: Pick<BuildRequest, "dockerfile"> },
  keepGitDir = false,
): Promise<Files> {
  if (context.kind === "files") return context.files;
  if (context.kind === "archive") return tarFiles(context.archive, job.directory());
  if (context.kind === "image") throw notFound(`image ${context.reference} cannot be used as a build context`);
  if (context.kind === "layout") throw notFound(`image ${context.digest} cannot be used as a build context`);
  if (context.kind === "built") throw notFound("the result of a build cannot be used as a build context");
  const { url } = context;
  if (!gitOf(url)) {
    const { file, name, archive } = await downloaded(job, url);
    if (archive) return tarFiles(archive, job.directory());
    // A download that is not an archive is the Dockerfile itself, and the context is empty.
    return {
      ...treeFiles(new Tree([job.directory()], false)),
      read: async (path, { limit }) => (path === job.request.dockerfile.path ? file.read(name, limit) : undefined),
    };
  }
  const { tree } = await fetchRemote(job, url, { checksum: "", keepGitDir });
  if (!tree) throw notFound(`${url}: not found`);
  return treeFiles(tree);
}

/** A named context from a URL is a directory with that file; an archive is unpacked, like a main context. */
async function namedFiles(context: Context, job: ContextJob): Promise<Files> {
  if (context.kind !== "remote" || gitOf(context.url)) return await contextFiles(context, job);
  const { file, archive } = await downloaded(job, context.url);
  return archive ? tarFiles(archive, job.directory()) : treeFiles(file);
}

async function downloaded(
  job: Fetching,
  url: string,
): Promise<{ file: Tree; name: string; archive: Readable | undefined }> {
  const { file, name } = await download(job, url);
  const node = file?.child(file.root, rawOf(name));
  if (!file || !node) throw notFound(`${url}: not found`);
  return { file, name, archive: await openIfArchive(node, job.signal) };
}

/** Wraps files that are already on this host. */
export function treeFiles(tree: Tree): Files {
  const [dir] = tree.directories;
  if (dir === undefined) throw new Error("a build context has no directory");
  return {
    read: async (path, { limit }) => tree.read(path, limit),
    open: async () => ({ dir, [Symbol.asyncDispose]: async () => {} }),
  };
}

type UsedPaths = BuildPlan["used"];

/** Merges the context paths that several plans use. */
export function usedBy(plans: readonly BuildPlan[]): UsedPaths {
  const used = new Map<string, readonly string[] | undefined>();
  for (const [name, paths] of plans.flatMap((plan) => [...plan.used])) {
    const before = used.has(name) ? used.get(name) : [];
    used.set(name, before && paths && [...new Set([...before, ...paths])]);
  }
  return used;
}

export class Contexts implements AsyncDisposable {
  readonly #job: ContextJob;
  readonly #request: BuildRequest;
  readonly #used: UsedPaths;
  readonly #main: Files;
  readonly #ignored: readonly string[];
  readonly #open = new Map<string, Promise<FileSource>>();
  readonly #trees: FileTree[] = [];

  constructor(
    job: ContextJob,
    request: BuildRequest,
    used: UsedPaths,
    main: { readonly files: Files; readonly ignored: readonly string[] },
  ) {
    this.#job = job;
    this.#request = request;
    this.#used = used;
    this.#main = main.files;
    this.#ignored = main.ignored;
  }

  get(name: string): Promise<FileSource> {
    const known = this.#open.get(name);
    if (known) return known;
    const opened = this.#fetch(name);
    this.#open.set(name, opened);
    opened.catch(() => {});
    return opened;
  }

  async #fetch(name: string): Promise<FileSource> {
    const { signal, emit, host } = this.#job;
    const step = stepId(-1, 1, name);
    const shown = name === "" ? "[internal] load build context" : `[context ${name}] load from client`;
    emit({ kind: "steps", steps: [{ id: step, name: shown, inputs: [] }] });
    const startedAt = host.now();
    emit({ kind: "started", step, at: startedAt });
    const transfer = (current: number, endedAt?: number) =>
      emit({
        kind: "progress",
        step,
        id: shown,
        action: "transferring context",
        current,
        total: 0,
        startedAt,
        ...(endedAt !== undefined && { endedAt }),
      });
    let bytes = 0;
    try {
      const named = this.#request.namedContexts?.get(name);
      const files = named ? await namedFiles(named, this.#job) : this.#main;
      const exclude = named ? await ignoredIn(files, ".dockerignore", signal) : this.#ignored;
      const only = this.#used.get(name);
      const onProgress = (current: number) => {
        bytes = current;
        transfer(current);
      };
      const tree = await files.open({ exclude, signal, onProgress, ...(only && { only }) });
      this.#trees.push(tree);
      transfer(bytes, host.now());
      emit({ kind: "ended", step, at: host.now(), cached: false });
      return { id: name, tree: new Tree([tree.dir], false), known: (path) => tree.digestOf?.(path) };
    } catch (error) {
      emit({ kind: "ended", step, at: host.now(), cached: false, error: messageOf(error) });
      throw error;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.#open.values());
    for (const tree of this.#trees) await tree[Symbol.asyncDispose]();
  }
}

export async function ignoredIn(files: Files, path: string, signal: AbortSignal): Promise<string[]> {
  const text = await files.read(path, { limit: MAX_IGNORE, signal });
  return text === undefined ? [] : ignoreLines(decodeText(text));
}
