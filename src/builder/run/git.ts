/** Checks out one commit of a git repository with the host's git, for ADD and for remote contexts. */
import { execFile } from "node:child_process";
import { join, posix } from "node:path";
import { promisify } from "node:util";
import { errnoOf, invalid, messageOf, notImplemented } from "../../base/errors.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { proxyEnvironment } from "../../base/http/agents.ts";
import { settledPath, raw, rawOf } from "../../runtime/paths/byte-paths.ts";
import { digestOf } from "../files/digest.ts";
import { Patterns } from "../files/patterns.ts";
import { Tree } from "../../runtime/paths/tree.ts";
import type { Repository } from "../plan/git-url.ts";
import { authorizationOf, type Fetched, type Fetching, gitSecrets, withoutUrlCredentials } from "./remote.ts";
import { serveAgent } from "./ssh-agent.ts";
import { renameSync } from "../../runtime/paths/calls.ts";

const run = promisify(execFile);

/** As in BuildKit, the key of an unknown server is accepted and not stored. */
const SSH =
  'ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile=/dev/null ~/.ssh/known_hosts"';

type Git = (...args: string[]) => Promise<string>;

export async function clone(job: Fetching, repository: Repository): Promise<Fetched> {
  const { url, subdir, checksum, keepGitDir } = repository;
  if (!/^[0-9a-f]*$/i.test(checksum))
    throw invalid(`invalid checksum ${checksum} for Git URL, expected hex commit hash`);
  const dir = job.directory();
  await using undo = new AsyncDisposableStack();
  const git = gitIn(job, dir, url, await credentialsOf(job, url, undo));
  await git("init", "--quiet");
  await git("remote", "add", "origin", url);
  const fetched = await fetchRef(git, repository);
  // For an annotated tag, the tag object and its commit have different IDs. The checksum may name either.
  const [commit = "", object = ""] = (await git("rev-parse", `${fetched}^{commit}`, fetched)).split("\n");
  if (![commit, object].some((id) => id.startsWith(checksum.toLowerCase()))) {
    throw invalid(`expected checksum to match ${checksum}, got ${commit}`);
  }
  await git("checkout", "--quiet", "--force", "--detach", commit);
  if (repository.submodules && new Tree([dir], false).find(raw`.gitmodules`, false)) {
    await git("submodule", "update", "--quiet", "--init", "--recursive", "--depth=1");
  }
  let history = "";
  if (keepGitDir) {
    await git("remote", "set-url", "origin", withoutUrlCredentials(url));
    for (const name of ["FETCH_HEAD", "logs"]) removeTree(join(dir, ".git", name));
    history = `:${commit}\n${await git("for-each-ref")}`;
  } else removeTree(join(dir, ".git"));
  const found = subdir === "" ? undefined : new Tree([dir], false).find(rawOf(subdir), true);
  if (subdir !== "" && !found?.node.stat.isDirectory())
    throw invalid(withoutUrlCredentials(`subdir ${subdir} not found in ${url}`));
  // The subdirectory's path need not be UTF-8, so it gets a name of our own.
  const root = found ? job.directory() : dir;
  if (found) renameSync(settledPath(found.node.at), settledPath(rawOf(root)));
  const tree = new Tree([root], false);
  const all = [{ target: "", node: tree.root, path: "", parents: [] }] as const;
  // The content of .git differs with every clone, so the digest uses the commit and refs instead.
  const exclude = new Patterns(keepGitDir ? [".git"] : []);
  const digest = await digestOf(tree, all, { known: () => undefined, exclude, signal: job.signal });
  return { name: posix.basename(url, ".git"), digest: digest + history, version: `${object} ${commit}`, tree };
}

/** Whether a clone would still get the `version` of an earlier one. A commit ID needs no request to the server. */
export async function isAtVersion(
  job: Fetching,
  { url, ref, checksum }: Repository,
  version: string,
): Promise<boolean> {
  const [object = "", commit = ""] = version.split(" ");
  if ([ref, checksum].some((id) => id === object || id === commit)) return true;
  await using undo = new AsyncDisposableStack();
  const git = gitIn(job, job.directory(), url, await credentialsOf(job, url, undo));
  const found = await findRef(git, url, ref || "HEAD");
  return found ? found.id === object : ref !== "" && object.startsWith(ref);
}

/** Passes credentials in environment variables, because every user of the host can read a command line. */
async function credentialsOf(job: Fetching, url: string, undo: AsyncDisposableStack): Promise<NodeJS.ProcessEnv> {
  if (!/^https?:/.test(url)) {
    const socket = await serveAgent(job, "default", undo);
    return socket === undefined ? {} : { SSH_AUTH_SOCK: socket };
  }
  if (!URL.canParse(url)) throw invalid(withoutUrlCredentials(`invalid URL: ${url}`));
  const header = await authorizationOf(job, gitSecrets(new URL(url)));
  if (header === undefined) return {};
  // The token is scoped to this repository and not sent to submodules, except on GitHub, where one token covers all of
  // them.
  const scope = /^https:\/\/(?:www\.)?github\.com\//.exec(url)?.[0] ?? url;
  return {
    GIT_CONFIG_COUNT: "1",
    GIT_CONFIG_KEY_0: `http.${scope}.extraheader`,
    GIT_CONFIG_VALUE_0: `Authorization: ${header}`,
  };
}

function gitIn(job: Fetching, dir: string, url: string, credentials: NodeJS.ProcessEnv): Git {
  // Ignore the host's git configuration and never prompt.
  const env = {
    PATH: process.env.PATH,
    // HOME must not be the checkout, which may contain a .gitconfig.
    HOME: job.directory(),
    GIT_CONFIG_NOSYSTEM: "1",
    GIT_CONFIG_GLOBAL: "/dev/null",
    GIT_TERMINAL_PROMPT: "0",
    GIT_ASKPASS: "true",
    GIT_SSH_COMMAND: SSH,
    ...proxyEnvironment(),
    ...credentials,
  };
  return async (...args) => {
    try {
      return (await run("git", ["-C", dir, ...args], { env, signal: job.signal, maxBuffer: 2 ** 24 })).stdout.trim();
    } catch (error) {
      job.signal.throwIfAborted();
      if (errnoOf(error) === "ENOENT") throw notImplemented("git repositories without git installed");
      throw invalid(
        withoutUrlCredentials(`failed to fetch ${url}: ${messageOf(error).split("\n").slice(1).join(" ").trim()}`),
      );
    }
  };
}

/**
 * Fetches a branch or tag under its own name, so that a kept .git has it. Returns the local name of what was fetched.
 */
async function fetchRef(git: Git, { url, ref, keepGitDir }: Repository): Promise<string> {
  const fetch = (...specs: string[]) => {
    const args = ["--quiet", "--no-tags", "--update-head-ok", "--refmap=", "--", "origin", ...specs];
    return git("fetch", "--depth=1", ...args).catch((error) => {
      if (!/shallow/.test(messageOf(error))) throw error;
      return git("fetch", ...args);
    });
  };
  const name = /^[0-9a-f]{40}$/.test(ref) ? undefined : (await findRef(git, url, ref || "HEAD"))?.name;
  if (name !== undefined) {
    await fetch(name === "HEAD" ? name : `+${name}:${name}`);
    return name === "HEAD" ? "FETCH_HEAD" : name;
  }
  if (!/^[0-9a-f]{7,40}$/.test(ref)) {
    throw invalid(withoutUrlCredentials(`failed to fetch ${url}: repository does not contain ref ${ref || "HEAD"}`));
  }
  try {
    const tags = keepGitDir ? await git("ls-remote", "--tags", "origin") : "";
    const own = [...tags.matchAll(/^(\w+)\t([^^\n]+)/gm)].filter(([, id]) => id === ref);
    await fetch(ref, ...own.map(([, , tag]) => `+${tag}:${tag}`));
  } catch {
    // Not every server allows fetching by commit ID, and none by an abbreviated ID.
    await git("fetch", "--quiet", "--tags", "origin");
  }
  return ref;
}

/** A branch takes precedence over a tag of the same name, as in BuildKit. */
async function findRef(git: Git, url: string, ref: string): Promise<{ name: string; id: string } | undefined> {
  const listed = await git("ls-remote", "--symref", "--", url, ref);
  const ids = new Map([...listed.matchAll(/^(\w+)\t(.+)$/gm)].map(([, id = "", name = ""]) => [name, id]));
  const name = [ref, `refs/${ref}`, `refs/heads/${ref}`, `refs/tags/${ref}`].find((candidate) => ids.has(candidate));
  const head = ref === "HEAD" ? /^ref: (refs\/\S+)\tHEAD$/m.exec(listed)?.[1] : undefined;
  return name === undefined ? undefined : { name: head ?? name, id: ids.get(name) ?? "" };
}
