/** Which skipped tests `.ci/run` accepts. npm is a stub that prints the runner's summary. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempDisposableSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { parse } from "yaml";
import { findProgram } from "../../../src/base/process/programs.ts";
import { Report, summarize } from "../../runner/report.ts";
import { select } from "../../runner/selection.ts";
import { root } from "../../runner/tiers.ts";
import { privilegeSkip } from "../../support/privileges.ts";

function runWithSkip(reason: string) {
  const report = new Report("part", () => {});
  report.add("a.test.ts", { type: "passed", name: "a", ms: 0, detail: "" });
  report.skipFile("b.test.ts", reason);
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-ci-"));
  const summary = summarize([report], 0).lines.join("\n");
  writeFileSync(join(dir.path, "npm"), `#!/bin/sh\ncat <<'END'\n${summary}\nEND\n`, { mode: 0o755 });
  // PATH has no other npm, which would run all tests if the stub were not executable.
  for (const name of ["awk", "cat", "dirname", "mktemp", "rm", "sed", "tee", "touch", "wc"]) {
    symlinkSync(findProgram(name) ?? name, join(dir.path, name));
  }
  return spawnSync(join(root, ".ci/run"), { env: { ...process.env, PATH: dir.path }, encoding: "utf8" });
}

test("a test that lacks a kernel feature may be skipped", () => {
  const { status, stdout } = runWithSkip("this kernel has no IPVS");
  assert.match(stdout, /\n2 passed, 0 failed\n$/);
  assert.equal(status, 0);
});

test("a test that lacks a privilege fails the run, and is named", () => {
  const { status, stdout } = runWithSkip(String(privilegeSkip("CAP_SYS_ADMIN")));
  assert.match(stdout, /\nfailed: b\.test\.ts: .*CAP_SYS_ADMIN\)\n2 passed, 2 failed\n$/);
  assert.equal(status, 1);
});

test("the scheduled workflow runs every extended part, and a release waits for the integration tier", () => {
  const jobsIn = (name: string) => parse(readFileSync(join(root, ".github/workflows", name), "utf8")).jobs;
  const parts = select("extended", []).map(({ name }) => name);
  assert.deepEqual(jobsIn("extended.yml").part.strategy.matrix.part, parts);
  const { integration, packages } = jobsIn("ci.yml");
  assert.equal(integration.steps.at(-1).run, "npm run test:integration");
  assert.ok(packages.needs.includes("integration"));
});
