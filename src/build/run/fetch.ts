/** What ADD, and a remote context, fetch themselves: files by HTTP and git repositories. */

import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { createWriteStream, existsSync, utimesSync } from "node:fs";
import { join, posix } from "node:path";
import { Transform } from "node:stream";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { errnoOf, invalid, messageOf, notImplemented } from "../../base/errors.ts";
import { removeTree } from "../../base/remove-tree.ts";
import { proxyEnvironment } from "../../runtime/registry/agents.ts";
import { type Response, send } from "../../runtime/registry/http.ts";
import { digestOf } from "../files/digest.ts";
import { Patterns } from "../files/patterns.ts";
import { rawOf, shown } from "../files/raw.ts";
import { Tree } from "../files/tree.ts";
import type { BuildJob } from "./host.ts";

const run = promisify(execFile);

/** A URL may have a token in it, and what a build says ends in logs that many read. */
const redacted = (text: string): string => text.replace(/(https?:\/\/)[^\s/@]+@/g, "$1xxxxx@");

export interface Fetched {
  readonly name: string;
  readonly digest: string;
  /** Of a repository: its files. */
  readonly tree?: Tree;
  /** Where a single file lies, under `name`. */
  readonly file?: Tree;
}

type Fetching = Pick<BuildJob, "signal" | "directory">;

export async function fetchRemote(
  job: Fetching,
  url: string,
  options: { readonly checksum: string; readonly keepGitDir: boolean },
): Promise<Fetched> {
  const repository = gitOf(url);
  return repository ? await clone(job, repository, options) : await download(job, url, options.checksum);
}

interface Repository {
  readonly url: string;
  readonly ref: string;
  readonly subdir: string;
}

/** A URL that names a repository: by its scheme, or because it ends in ".git"; "#ref:directory" may follow. */
export function gitOf(url: string): Repository | undefined {
  const [address = "", fragment = ""] = url.split("#", 2);
  if (!/^(?:git:\/\/|ssh:\/\/|git@)/.test(address) && !/^https?:\/\/.*\.git$/.test(address)) return undefined;
  const [ref = "", subdir = ""] = fragment.split(":", 2);
  if (ref.startsWith("-")) throw invalid(`invalid git ref: ${ref}`);
  return { url: address, ref, subdir };
}

/** An answer that says yes, with its body still to be read. */
export async function openUrl(url: URL, signal: AbortSignal): Promise<Response> {
  const response = await send(url, { signal }).catch((error: unknown) => {
    signal.throwIfAborted();
    throw invalid(redacted(`failed to fetch ${url}: ${messageOf(error)}`));
  });
  if (response.status < 200 || response.status > 299) {
    response.body.destroy();
    throw invalid(redacted(`invalid response status ${response.status}: ${url}`));
  }
  return response;
}

export async function download(job: Fetching, url: string, checksum = ""): Promise<Fetched> {
  const { pathname } = new URL(url);
  const named = /[^/]*$/.exec(decoded(pathname))?.[0] ?? "";
  const name = /^\.{0,2}$/.test(named) ? "__unnamed__" : named;
  const response = await openUrl(new URL(url), job.signal);
  const dir = job.directory();
  const hash = createHash("sha256");
  const path = join(dir, name);
  const count = new Transform({
    transform(chunk, _, done) {
      hash.update(chunk);
      done(null, chunk);
    },
  });
  await pipeline(response.body, count, createWriteStream(path, { mode: 0o600 }), {
    signal: job.signal,
  });
  const digest = `sha256:${hash.digest("hex")}`;
  if (checksum !== "" && checksum !== digest) throw invalid(`digest mismatch ${digest}: ${checksum}`);
  const modified = Date.parse(response.headers["last-modified"] ?? "");
  const at = Number.isNaN(modified) ? 0 : modified / 1000;
  utimesSync(path, at, at);
  return { name, digest: `${name}:${digest}`, file: new Tree([dir], false) };
}

function decoded(path: string): string {
  try {
    return decodeURIComponent(path).replaceAll("\0", "");
  } catch {
    return path;
  }
}

async function clone(
  job: Fetching,
  { url, ref, subdir }: Repository,
  { checksum, keepGitDir }: { readonly checksum: string; readonly keepGitDir: boolean },
): Promise<Fetched> {
  const dir = job.directory();
  // Neither the host's configuration nor a question to anybody.
  const env = {
    PATH: process.env.PATH,
    // Not where the repository's files are: one of them may be called .gitconfig.
    HOME: job.directory(),
    GIT_CONFIG_NOSYSTEM: "1",
    GIT_CONFIG_GLOBAL: "/dev/null",
    GIT_TERMINAL_PROMPT: "0",
    GIT_ASKPASS: "true",
    ...proxyEnvironment(),
  };
  const git = async (...args: string[]): Promise<string> => {
    try {
      return (await run("git", ["-C", dir, ...args], { env, signal: job.signal, maxBuffer: 2 ** 24 })).stdout.trim();
    } catch (error) {
      job.signal.throwIfAborted();
      if (errnoOf(error) === "ENOENT") throw notImplemented("git repositories without git installed");
      throw invalid(redacted(`failed to fetch ${url}: ${messageOf(error).split("\n").slice(1).join(" ").trim()}`));
    }
  };
  await git("init", "--quiet");
  await git("remote", "add", "origin", url);
  const wanted = ref || "HEAD";
  let fetched = "FETCH_HEAD";
  try {
    await git("fetch", "--quiet", "--depth=1", "--", "origin", wanted).catch((error) => {
      if (!/shallow/.test(messageOf(error))) throw error;
      return git("fetch", "--quiet", "--", "origin", wanted);
    });
  } catch (error) {
    if (!/^[0-9a-f]{7,40}$/.test(wanted)) throw error;
    // Not every server gives a commit by its name.
    await git("fetch", "--quiet", "--tags", "origin");
    fetched = wanted;
  }
  const commit = await git("rev-parse", `${fetched}^{commit}`);
  if (checksum !== "" && !commit.startsWith(checksum))
    throw invalid(`expected checksum to match ${checksum}, got ${commit}`);
  await git("checkout", "--quiet", "--force", commit);
  if (existsSync(join(dir, ".gitmodules"))) {
    await git("submodule", "update", "--quiet", "--init", "--recursive", "--depth=1");
  }
  if (!keepGitDir) removeTree(join(dir, ".git"));
  const whole = new Tree([dir], false);
  const found = subdir === "" ? undefined : whole.find(rawOf(subdir), true);
  if (subdir !== "" && !found?.node.stat.isDirectory()) throw invalid(redacted(`subdir ${subdir} not found in ${url}`));
  const tree = found ? new Tree([shown(found.node.at)], false) : whole;
  const all = [{ target: "", node: tree.root, path: "", parents: [] }];
  const digest = await digestOf(tree, all, { known: () => undefined, exclude: new Patterns([]), signal: job.signal });
  return { name: posix.basename(url, ".git"), digest, tree };
}
