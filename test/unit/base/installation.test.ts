/** What an installation from git relies on. The installation itself is tested by test/host/npm.ts. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { commitOf, packageRoot } from "../../../src/base/installation.ts";
import { checkPrograms } from "../../../src/lab/preflight.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-installation-"));
after(() => rmSync(dir, { recursive: true }));

test("package.json has no script that makes npm run an inner install", () => {
  const { scripts } = JSON.parse(readFileSync(join(packageRoot, "package.json"), "utf8"));
  const forbidden = ["build", "prepare", "prepack", "preinstall", "install", "postinstall"];
  assert.deepEqual(
    forbidden.filter((name) => name in scripts),
    [],
  );
});

test("the commit is found in a checkout, a worktree and an archive, and an npm package has nothing of the repository", () => {
  const repo = join(dir, "repo");
  const run = (program: string, ...args: string[]) =>
    execFileSync(program, args, { cwd: repo, encoding: "utf8" }).trim();
  const git = (...args: string[]) => run("git", "-c", "user.name=test", "-c", "user.email=test@example.org", ...args);
  const unpacked = (name: string, tarball: string) => {
    mkdirSync(join(dir, name));
    run("tar", "-xf", tarball, "--strip-components=1", "-C", join(dir, name));
    return join(dir, name);
  };
  for (const file of ["package.json", ".gitattributes", "packaging/COMMIT"])
    cpSync(join(packageRoot, file), join(repo, file));
  assert.equal(commitOf(repo), "");
  git("init", "-q");
  git("add", "-A");
  git("commit", "-qm", "first");
  const first = git("rev-parse", "HEAD");
  git("worktree", "add", "-q", "-b", "other", join(dir, "worktree"));
  git("commit", "-qm", "second", "--allow-empty");
  const head = git("rev-parse", "HEAD");
  assert.deepEqual([commitOf(repo), commitOf(join(dir, "worktree"))], [head, first]);
  git("pack-refs", "--all");
  assert.deepEqual([commitOf(repo), commitOf(join(dir, "worktree"))], [head, first]);
  git("archive", "--prefix=skein/", "-o", "archive.tar", first);
  assert.equal(commitOf(unpacked("archive", "archive.tar")), first);
  const tarball = run("npm", "pack", "--silent", "--offline", `--cache=${join(dir, "cache")}`);
  assert.equal(commitOf(unpacked("package", tarball)), "");
  assert.doesNotMatch(run("tar", "-tf", tarball), /\.git\//);
  git("checkout", "-q", first);
  assert.equal(commitOf(repo), first);
});

test("a lab names the Debian packages that are missing", () => {
  assert.throws(() => checkPrograms(dir), {
    message: "not in PATH: containerd, runc, etcd, tini",
    hint: "apt-get install containerd runc etcd-server tini",
  });
});
