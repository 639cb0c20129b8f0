import assert from "node:assert/strict";
import { globSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { guidePages, guideStacks, readPage, stackBlocks } from "../../support/guide.ts";

const root = join(import.meta.dirname, "../../..");

test("the guide has the pages of docs/, and each leads to the next", () => {
  const pages = guidePages();
  const others = globSync("*.md", { cwd: join(root, "docs") }).filter((page) => !pages.includes(page));
  assert.deepEqual(others.sort(), ["README.md", "architecture.md", "benchmarks.md", "metrics.md"]);
  const nextPages = pages.map((page) => /^Next: \[.*\]\((.*)\)\.$/m.exec(readPage(page))?.[1]);
  assert.deepEqual(nextPages, [...pages.slice(1), undefined]);
});

test("every stack file in the guide is run by a test", () => {
  const found = guidePages().flatMap((page) =>
    stackBlocks(readPage(page))
      // test/tutorials/tutorial.root.test.ts runs the shell and console blocks of the tutorial.
      .filter(({ language }) => page !== "tutorial.md" || !["sh", "console"].includes(language))
      .map(() => page),
  );
  assert.deepEqual(
    found.sort(),
    // test/host/journey.ts runs the first one, and test/long/guide-recipes.root.test.ts the second.
    ["install.md", "recipes.md", ...guideStacks.map(({ page }) => page)].sort(),
  );
});

test("every example stack is run by a test", () => {
  const deployedBy: Record<string, string> = {
    "patroni.yml": "support/applications/stacks.ts",
    "pg-dump.yml": "long/dump-backups.root.test.ts",
    "redis.yml": "support/applications/stacks.ts",
    "restic.yml": "long/disaster-recovery.root.test.ts",
    "traefik.yml": "e2e/networking/traefik.root.test.ts",
    "web.yml": "support/applications/stacks.ts",
  };
  for (const example of readdirSync(join(root, "docs/examples"))) {
    const file = deployedBy[example] ?? assert.fail(`no test deploys ${example}`);
    assert.ok(readFileSync(join(root, "test", file), "utf8").includes(`${example}"`), `${file} lacks ${example}`);
  }
});

test("the guide's backup runs every hour, its CI installs a fixed version, and no socket is mounted read-only", () => {
  assert.match(readPage("examples/pg-dump.yml"), /skein\.schedule: "\d+ \* \* \* \*"/);
  assert.match(readPage("install.md"), /npm install -g .*#COMMIT$/m);
  for (const example of readdirSync(join(root, "docs/examples")))
    assert.doesNotMatch(readPage(`examples/${example}`), /\.sock:ro/, example);
});
