import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { repositoryLabels, repositoryName, repositoryProblem } from "../../../../src/cli/deploy/repository.ts";

test("a repository has one name, however its origin is spelled", () => {
  for (const url of [
    "git@github.com:Ann/Shop.git",
    "work-alias:ann/shop",
    "ssh://git@example.org:2222/ann/shop.git",
    "https://token:secret@example.org/ann/shop/",
    "https://example.org/scm/ann/shop.git?access_token=secret",
    "https://dev.azure.com/firm/ann/_git/shop",
    "git@ssh.dev.azure.com:v3/firm/ann/shop",
    "/srv/git/ann/shop/.git",
  ])
    assert.equal(repositoryName(url), "ann/shop", url);
  assert.equal(repositoryName("https://token:secret@example.org/shop.git"), "shop");
});

test("another repository, or another path in it, is refused only if the directory gave the name", async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), "skein-repository-"));
  const checkout = (name: string, origin: string, path = "shop") => {
    const directory = join(scratch.path, name, path);
    mkdirSync(directory, { recursive: true });
    const git = (...args: string[]) => execFileSync("git", args, { cwd: join(scratch.path, name) });
    git("init", "--quiet");
    if (origin) git("remote", "add", "origin", origin);
    return directory;
  };
  const labels = await repositoryLabels(checkout("laptop", "git@example.org:ann/site.git"));
  const problem = (directory: string, isNamedByDirectory = true, record = { labels }) =>
    repositoryProblem({ project: { name: "shop" } as never, directory, isNamedByDirectory }, record);

  const other = checkout("bob", "https://example.org/bob/site");
  assert.match((await problem(other)) ?? "", /from shop in the repository ann\/site, .* bob\/site\. .*name:.* -p shop/);
  assert.match((await problem(checkout("mono", "git@example.org:ann/site.git", "old/shop"))) ?? "", /is old\/shop in/);
  assert.equal(await problem(checkout("ci", "https://example.org/ann/site")), undefined);
  assert.equal(await problem(checkout("export", "")), undefined);
  assert.equal(await problem(other, false), undefined);
  assert.equal(await problem(other, true, { labels: {} }), undefined);
});
