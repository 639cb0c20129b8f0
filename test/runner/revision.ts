/** Identifies the code that a run tests. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";

export interface Revision {
  readonly commit: string;
  readonly isModified: boolean;
  /** A hash of the files that can change a result. Documents and the version number are left out. */
  readonly code: string;
}

/** The tests run as root, often in another user's clone. */
const git = (root: string, ...args: string[]): string =>
  execFileSync("git", ["-c", `safe.directory=${root}`, ...args], { cwd: root, encoding: "utf8", stdio: "pipe" }).trim();

const isDocument = (path: string): boolean =>
  path.endsWith(".md") || (path.startsWith("docs/") && !path.startsWith("docs/examples/"));

function contentOf(root: string, path: string): Buffer | string {
  const content = readFileSync(join(root, path));
  if (!/^package(-lock)?\.json$/.test(path)) return content;
  return content.toString().replace(/("name": "skein",\s+"version": )"[^"]*"/g, "$1");
}

export function revisionOf(root: string): Revision {
  const hash = createHash("sha256");
  for (const path of git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0").sort()) {
    const stats = statSync(join(root, path), { throwIfNoEntry: false });
    if (stats?.isFile() && !isDocument(path))
      hash.update(`${path}\0${stats.mode & 0o100}\0`).update(contentOf(root, path));
  }
  return {
    commit: git(root, "rev-parse", "HEAD"),
    isModified: git(root, "status", "--porcelain") !== "",
    code: hash.digest("hex"),
  };
}

/** Returns a commit and those that lead from it to the checked-out one. */
export function commitsSince(root: string, name: string): Set<string> {
  try {
    const commit = git(root, "rev-parse", "--verify", "--end-of-options", `${name}^{commit}`);
    git(root, "merge-base", "--is-ancestor", commit, "HEAD");
    return new Set([commit, ...git(root, "rev-list", "--ancestry-path", `${commit}..HEAD`).split("\n")]);
  } catch {
    throw new Error(`--since takes the checked-out commit or one of its ancestors, not "${name}"`);
  }
}
