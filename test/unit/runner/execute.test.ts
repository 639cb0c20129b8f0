/** How the runner counts what real test processes do. */
import assert from "node:assert/strict";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { execute } from "../../runner/execute.ts";
import { commandOf, type Job } from "../../runner/jobs.ts";
import { Report, summarize } from "../../runner/report.ts";

async function run(
  sources: string[],
  { testTimeoutMs = 600_000, ...more }: Partial<Job> & { testTimeoutMs?: number } = {},
) {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-runner-"));
  const files = sources.map((source, index) => {
    const file = join(dir.path, `${index}.mjs`);
    writeFileSync(file, `import { after, before, beforeEach, describe, test } from "node:test"; ${source}`);
    return file;
  });
  const report = new Report("part", () => {});
  const command = commandOf(files, testTimeoutMs);
  await execute(
    { name: "job", files, command, slots: 1, needsImages: false, timeoutMs: 600_000, ...more },
    { with: {} },
    report,
  );
  const { lines, ok } = summarize([report], 0);
  const types = files.map((file) => report.results.filter((result) => result.file === file).map(({ type }) => type));
  return { ok, types, summary: lines.join("\n") };
}

test("a skipped suite is counted and named, and a run of nothing else does not succeed", async () => {
  const { ok, summary } = await run(['describe("suite", { skip: "no peer" }, () => test("a", () => {}));']);
  assert.match(summary, /0\.mjs: suite \(no peer\)\n1 skipped; 1 of 1 files skipped entirely\n0 passed, 0 failed$/);
  assert.equal(ok, false);
});

test("files in one process keep their own results and hooks", async () => {
  const { ok, types, summary } = await run([
    'beforeEach(() => { throw new Error("hook"); }); test("a", () => {});',
    'throw new Error("no module");',
    "",
    'describe("empty", () => {}); describe.skip("skipped", () => {});',
    'test("group", async (t) => { await t.test("a", () => {}); await t.test("b", () => { throw 1; }); });',
    'test("a", () => {});',
  ]);
  assert.deepEqual(types, [
    ["failed"],
    ["failed"],
    ["failed"],
    ["skipped", "skipped"],
    ["passed", "failed"],
    ["passed"],
  ]);
  assert.match(summary, /no module.*no test ran.*\n2 passed, 4 failed$/s);
  assert.equal(ok, false);
});

test("files that share a module with a top-level await keep their own tests", async () => {
  const source = 'import "data:text/javascript,await new Promise(setImmediate)"; test("a", () => {});';
  assert.deepEqual((await run([source, source])).types, [["passed"], ["passed"]]);
});

for (const [what, source, expected] of [
  ["has no test", "", /no test ran/],
  ["cannot be loaded", 'throw new Error("no module");', /no module/],
  ["exits successfully in a test", 'test("a", () => {}); test("b", () => process.exit(0));', /last test: b/],
  ["is killed", 'test("a", () => process.kill(process.pid, "SIGKILL"));', /killed by SIGKILL/],
  ["fails in its last hook", 'after(() => { throw new Error("cleanup"); }); test("a", () => {});', /cleanup/],
  ["leaves a rejection unhandled", 'test("a", () => void Promise.reject(new Error("forgotten")));', /forgotten/],
  ["throws after its tests", 'test("a", () => void setImmediate(() => { throw new Error("late"); }));', /late/],
] as const) {
  test(`a file that ${what} fails`, async () => {
    const { summary } = await run([source]);
    assert.match(summary, expected);
    assert.match(summary, /, 1 failed$/);
  });
}

test("a test or a process that hangs fails", async () => {
  const hangs =
    'test("a", (t) => new Promise(() => { const timer = setInterval(() => {}, 9); t.after(() => timer.close()); }));';
  assert.match((await run([hangs], { testTimeoutMs: 1 })).summary, /timed out after 1ms.*1 failed$/s);
  assert.match((await run([hangs], { timeoutMs: 100 })).summary, /timed out after 0.1 s.*1 failed$/s);
});

test("a test that fills the pipe to the runner fails no later one", async () => {
  const floods = `after(() => process.kill(process.ppid, "SIGCONT"));
    test("a", () => { process.kill(process.ppid, "SIGSTOP"); console.error("x".repeat(2 ** 22)); });
    test("b", () => {});`;
  assert.deepEqual((await run([floods])).types, [["passed", "passed"]]);
});

test("a program counts as one test, by its exit status", async () => {
  assert.equal((await run([], { command: ["true"] })).ok, true);
  assert.match((await run([], { command: ["sh", "-c", "echo why; exit 1"] })).summary, /status 1\s+why.*1 failed$/s);
  assert.match((await run([], { command: ["/nonexistent"] })).summary, /ENOENT.*1 failed$/s);
});
