/** Fetches HTTP files and git repositories for ADD and for remote contexts. */

import { createHash } from "node:crypto";
import { createWriteStream, utimesSync } from "node:fs";
import type { OutgoingHttpHeaders } from "node:http";
import { join } from "node:path";
import { PassThrough, Transform } from "node:stream";
import { pipeline } from "node:stream/promises";
import { createGunzip } from "node:zlib";
import { invalid, messageOf } from "../../base/errors.ts";
import { type Response, sendToRegistry } from "../../runtime/registry/http.ts";
import { Tree } from "../../runtime/paths/tree.ts";
import { type ResolvedSources, sourceKeyOf } from "../cache/resolved-sources.ts";
import { agreed, gitOf, type Repository } from "../plan/git-url.ts";
import { clone, isAtVersion } from "./git.ts";
import { authorizationOf, type Fetched, type Fetching, httpSecrets, withoutUrlCredentials } from "./remote.ts";

type RemoteOptions = { readonly checksum: string; readonly keepGitDir: boolean };

export async function fetchRemote(job: Fetching, url: string, options: RemoteOptions): Promise<Fetched> {
  const repository = repositoryAt(url, options);
  return await (repository ? clone(job, repository) : download(job, url, options.checksum));
}

function repositoryAt(url: string, options: RemoteOptions): Repository | undefined {
  const repository = gitOf(url);
  if (!repository) return undefined;
  const checksum = agreed("checksum", options.checksum, repository.checksum);
  return { ...repository, checksum, keepGitDir: repository.keepGitDir ?? options.keepGitDir };
}

/**
 * Finds the digest of an ADD's source, without a download if the source has a checksum or is unchanged since the last
 * one. Only a step that is not cached then calls `fetch`.
 */
export async function resolveRemote(
  job: Fetching,
  sources: ResolvedSources,
  url: string,
  options: RemoteOptions,
): Promise<{ digest: string; fetch(): Promise<Fetched> }> {
  const repository = repositoryAt(url, options);
  if (!repository && options.checksum !== "") {
    return { digest: `${fileNameOf(url)}:${options.checksum}`, fetch: () => fetchRemote(job, url, options) };
  }
  const key = sourceKeyOf("url", repository ?? url);
  const fetch = async () => {
    const fetched = await fetchRemote(job, url, options);
    if (fetched.version !== "" || sources.get(key))
      sources.set(key, { digest: fetched.digest, version: fetched.version });
    return fetched;
  };
  const last = sources.get(key);
  if (
    last?.version &&
    (await (repository ? isAtVersion(job, repository, last.version) : hasEtag(job, url, last.version)))
  ) {
    return { digest: last.digest, fetch };
  }
  const fetched = await fetch();
  return { digest: fetched.digest, fetch: async () => fetched };
}

/** Asks with GET, because a signed URL is valid for one method. The download that follows reports any error. */
async function hasEtag(job: Fetching, url: string, etag: string): Promise<boolean> {
  const headers = { ...(await headersFor(job, url)), "if-none-match": etag };
  const response = await sendToRegistry(new URL(url), { signal: job.signal, headers }).catch(() => undefined);
  response?.body.destroy();
  return response?.status === 304 || (response?.status === 200 && response.headers.etag === etag);
}

async function headersFor(job: Fetching, url: string): Promise<OutgoingHttpHeaders> {
  const authorization = await authorizationOf(job, httpSecrets(new URL(url)));
  return { "accept-encoding": "gzip", ...(authorization !== undefined && { authorization }) };
}

function fileNameOf(url: string): string {
  const path = decoded(new URL(url).pathname);
  const name = path.slice(path.lastIndexOf("/") + 1);
  return ["", ".", ".."].includes(name) ? "__unnamed__" : name;
}

/** Returns a successful response whose body has not been read yet. */
export async function openUrl(url: URL, signal: AbortSignal, headers: OutgoingHttpHeaders = {}): Promise<Response> {
  const response = await sendToRegistry(url, { signal, headers }).catch((error: unknown) => {
    signal.throwIfAborted();
    throw invalid(withoutUrlCredentials(`failed to fetch ${url}: ${messageOf(error)}`));
  });
  if (response.status < 200 || response.status > 299) {
    response.body.destroy();
    throw invalid(withoutUrlCredentials(`invalid response status ${response.status}: ${url}`));
  }
  return response;
}

export async function download(job: Fetching, url: string, checksum = ""): Promise<Fetched> {
  const name = fileNameOf(url);
  const response = await openUrl(new URL(url), job.signal, await headersFor(job, url));
  const decode = response.headers["content-encoding"]?.toLowerCase() === "gzip" ? createGunzip() : new PassThrough();
  const dir = job.directory();
  const hash = createHash("sha256");
  const path = join(dir, name);
  const count = new Transform({
    transform(chunk, _, done) {
      hash.update(chunk);
      done(null, chunk);
    },
  });
  await pipeline(response.body, decode, count, createWriteStream(path, { mode: 0o600 }), {
    signal: job.signal,
  });
  const digest = `sha256:${hash.digest("hex")}`;
  if (checksum !== "" && checksum !== digest) throw invalid(`digest mismatch ${digest}: ${checksum}`);
  const modified = Date.parse(response.headers["last-modified"] ?? "");
  const at = Number.isNaN(modified) ? 0 : modified / 1000;
  utimesSync(path, at, at);
  return { name, digest: `${name}:${digest}`, version: response.headers.etag ?? "", file: new Tree([dir], false) };
}

function decoded(path: string): string {
  try {
    return decodeURIComponent(path).replaceAll("\0", "");
  } catch {
    return path;
  }
}
