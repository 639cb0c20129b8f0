import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough, Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { runInSubprocess } from "../../../../src/base/process/subprocess-job.ts";
import { eventually } from "../../../support/wait.ts";
import { conflict } from "../../../../src/base/errors.ts";
import { isAlive, processRef } from "../../../../src/base/process/process.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-subprocess-"));
after(() => rmSync(dir, { recursive: true }));
const base = (name: string) => JSON.stringify(import.meta.resolve(`../../../../src/base/${name}.ts`));
const program = join(dir, "job.mjs");
writeFileSync(
  program,
  `import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { serveSubprocessJob } from ${base("process/subprocess-job")};
import { notFound } from ${base("errors")};
const jobs = {
  count: async () => (await text(process.stdin)).length,
  say: ({ bytes }) => void process.stdout.write(Buffer.alloc(bytes, "x")),
  flood: () => pipeline(function* () { for (;;) yield Buffer.alloc(65536); }, process.stdout, { end: false }),
  refuse() { throw notFound("no such thing"); },
  die: () => process.kill(process.pid, "SIGKILL"),
  stay: () => new Promise(() => { console.log(process.pid); setInterval(() => {}, 1000); }),
};
serveSubprocessJob((job) => jobs[job.kind](job));`,
);

test("a job reads its input and returns its value and all of its output", async () => {
  const input = Readable.from([Buffer.alloc(3_000_000)]);
  assert.equal(await runInSubprocess(program, { kind: "count" }, { input }), 3_000_000);
  const output = new PassThrough();
  const said = buffer(output);
  await runInSubprocess(program, { kind: "say", bytes: 3_000_000 }, { output });
  output.end();
  assert.equal((await said).length, 3_000_000);
});

test("a job's error keeps its code and message, even with input pending, and a fatal signal is reported", async () => {
  const input = new PassThrough();
  input.write(Buffer.alloc(3_000_000));
  await assert.rejects(runInSubprocess(program, { kind: "refuse" }, { input }), {
    status: 404,
    message: "no such thing",
  });
  assert.ok(input.destroyed);
  await assert.rejects(runInSubprocess(program, { kind: "die" }), /killed by SIGKILL/);
});

test("an input error fails the job, and so does a reader that closes", async () => {
  const input = new PassThrough();
  input.write("half");
  const counted = runInSubprocess(program, { kind: "count" }, { input });
  await eventually("the input is being read", () => input.readableLength === 0);
  input.destroy(conflict("cut"));
  await assert.rejects(counted, { status: 409, message: "cut" });
  const output = new PassThrough();
  output.once("readable", () => output.destroy());
  await assert.rejects(runInSubprocess(program, { kind: "flood" }, { output }), /Premature close/);
});

test("a job exits when its parent is killed", async (t) => {
  const script = `import { runInSubprocess } from ${base("process/subprocess-job")};
await runInSubprocess(${JSON.stringify(program)}, { kind: "stay" }, { output: process.stdout });`;
  const caller = spawn(process.execPath, ["--input-type=module", "-e", script], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const job = processRef(Number(String(await once(caller.stdout, "data"))));
  assert.ok(job);
  t.after(() => isAlive(job) && process.kill(job.pid));
  caller.kill("SIGKILL");
  await eventually("the job has exited", () => !isAlive(job));
});

test("a job program that is started without an IPC channel fails", () => {
  const { status, stderr } = spawnSync(process.execPath, [program], { input: "{}", encoding: "utf8" });
  assert.deepEqual([status, /restart it/.test(stderr)], [1, true]);
});
