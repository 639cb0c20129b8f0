/** What the extended tier records, and which files a later run repeats. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import type { Job } from "../../runner/jobs.ts";
import { changesTests, Progress } from "../../runner/progress.ts";
import { Report } from "../../runner/report.ts";

const parts = [{ name: "long", files: ["a", "b", "c", "d"] }];
const jobOf = (...files: string[]) => ({ name: files.length > 1 ? "group" : files[0], files }) as unknown as Job;

function checkout(t: TestContext) {
  const dir = mkdtempDisposableSync(join(tmpdir(), "skein-progress-"));
  t.after(dir.remove);
  const root = join(dir.path, "clone");
  const file = join(dir.path, "state/results");
  const identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
  const git = (...args: string[]) =>
    execFileSync("git", [...identity, ...args], { cwd: root, encoding: "utf8" }).trim();
  const write = (path: string, text: string) => writeFileSync(join(root, path), text);
  const commit = (path: string, text: string) => {
    write(path, text);
    git("add", ".");
    git("commit", "--quiet", "--no-gpg-sign", "--message", path);
    return git("rev-parse", "HEAD");
  };
  mkdirSync(root);
  git("init", "--quiet");
  const first = commit("package.json", '{"name": "skein", "version": "1"}');
  const open = (options = {}) => new Progress(root, { file, ...options });
  const left = (options = {}) => open(options).remaining(parts)[0]?.files.join("") ?? "";
  return { file, first, write, commit, open, left };
}

function run(progress: Progress, file: string, types: ("passed" | "failed" | "skipped")[], ms?: number) {
  const report = new Report("long", () => {});
  for (const type of types) report.add(file, { type, name: type, ms: 0, detail: "" });
  if (ms !== undefined) report.endFile(file, ms);
  progress.record(jobOf(file), report);
}

test("a file is left until its latest complete run has passed", (t) => {
  const { file, first, open, left } = checkout(t);
  run(open(), "a", ["passed", "skipped"], 1);
  run(open(), "b", ["passed", "failed"], 1);
  appendFileSync(file, '\n{"part":"lo');
  run(open(), "c", ["skipped"], 1);
  run(open(), "d", ["passed"]);
  const at = first.slice(0, 8);
  assert.deepEqual(open().lines(parts).slice(1), [
    `left: long b (failed at ${at})`,
    `left: long c (skipped at ${at})`,
    "left: long d (not run)",
    `part long: 1 of 4 files passed at ${at} (tests: 2 passed, 1 failed, 2 skipped)`,
  ]);
  run(open(), "b", ["passed"], 1);
  run(open(), "a", ["failed"]);
  assert.equal(left(), "acd");
  assert.deepEqual(open().remaining([{ name: "docker", files: ["b"] }])[0]?.files, ["b"]);
});

test("a process that fails after its files have ended fails them all", (t) => {
  const { open, left } = checkout(t);
  const report = new Report("long", () => {});
  for (const file of ["a", "b"]) {
    report.add(file, { type: "passed", name: "", ms: 0, detail: "" });
    report.endFile(file, 1);
  }
  report.add("group", { type: "failed", name: "process", ms: 0, detail: "" });
  open().record(jobOf("a", "b"), report);
  assert.equal(left(), "abcd");
});

test("results outlast changes of documents and the version, and of code only with --since", (t) => {
  const { first, write, commit, open, left } = checkout(t);
  run(open(), "a", ["passed"], 1);
  commit("README.md", "text");
  commit("package.json", '{"name": "skein", "version": "2"}');
  assert.equal(left(), "bcd");

  const running = open();
  write("code.ts", "edited during the run");
  run(running, "b", ["passed"], 1);
  run(open(), "c", ["passed"], 1);
  assert.equal(left(), "abd");
  assert.match(open().lines(parts).join("\n"), /a \(passed at \w+, which has other code\)/);

  const fix = commit("code.ts", "fixed");
  assert.deepEqual([left(), left({ since: first }), left({ since: fix })], ["abcd", "bcd", "abcd"]);
  assert.throws(() => open({ since: "--all" }), /--since takes/);
});

test("a file that took longer than the rest of the budget does not start", (t) => {
  const { open } = checkout(t);
  run(open(), "a", ["failed"], 7_200_000);
  const fits = (file: string, budgetMs?: number) => open({ budgetMs }).fits("long", jobOf(file));
  assert.deepEqual([fits("a", 3_600_000), fits("b", 3_600_000), fits("a")], [false, true, true]);
});

test("a run with other inputs is not recorded", () => {
  assert.equal(changesTests({ verbose: true, long: true, with: {} }), false);
  for (const flags of [{ seed: 0 }, { rounds: 1 }, { docker: true }, { update: true }, { with: { case: "x" } }])
    assert.equal(changesTests({ with: {}, ...flags }), true);
});
