/** Runs the process of one job, and turns its events and its exit into results. */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { FLAGS_VARIABLE, type TestFlags } from "../support/flags.ts";
import { decodeEvent, type TestResult } from "./events.ts";
import type { Job } from "./jobs.ts";
import type { Report } from "./report.ts";
import { threadsOf } from "./threads.ts";
import { root } from "./tiers.ts";

const KEPT_LINES = 60;
/** How long a process may take to obey SIGTERM, and how long its orphans may hold its output open. */
const GRACE_MS = 10_000;

/** Returns why the process failed, or undefined if it exited with status 0. */
async function runProcess(job: Job, flags: TestFlags, onLine: (line: string) => void, signal?: AbortSignal) {
  const [program = "", ...args] = job.command;
  const env = {
    ...process.env,
    NODE_TEST_CONTEXT: undefined,
    SKEIN_LAB_RUNTIME: flags.with.runtime,
    [FLAGS_VARIABLE]: JSON.stringify(flags),
  };
  const child = spawn(program, args, { cwd: root, env, stdio: ["ignore", "pipe", "pipe"] });
  for (const input of [child.stdout, child.stderr]) createInterface({ input }).on("line", onLine);
  using stack = new DisposableStack();
  const after = (ms: number, action: () => void) => stack.use(setTimeout(action, ms));
  const end = () => {
    child.kill();
    after(GRACE_MS, () => child.kill("SIGKILL"));
  };
  signal?.addEventListener("abort", end);
  stack.defer(() => signal?.removeEventListener("abort", end));
  let problem: string | undefined;
  const timeout = after(job.timeoutMs, () => {
    problem = [`timed out after ${job.timeoutMs / 1000} s`, ...(child.pid ? threadsOf(child.pid) : [])].join("\n");
    end();
  });
  child.on("error", (error) => {
    problem ??= error.message;
  });
  child.on("exit", (code, by) => {
    clearTimeout(timeout);
    if (code !== 0) problem ??= by ? `killed by ${by}` : `exit status ${code}`;
    for (const output of [child.stdout, child.stderr]) after(GRACE_MS, () => output.destroy());
  });
  await new Promise((resolve) => child.on("close", resolve));
  return problem;
}

/** Returns whether the process succeeded. */
export async function execute(job: Job, flags: TestFlags, report: Report, signal?: AbortSignal): Promise<boolean> {
  const began = performance.now();
  const remaining = [...job.files];
  const current = () => remaining[0] ?? job.name;
  const output: string[] = [];
  const seen = new Set<string>();
  let lastTest: string | undefined;

  function onLine(line: string): void {
    const event = decodeEvent(line);
    if (!event) {
      if (line.trim() === "") return;
      if (flags.verbose) console.log(line);
      if (output.push(line) > KEPT_LINES) output.shift();
      return;
    }
    seen.add(event.type);
    if (event.type === "test-began") lastTest = event.name;
    else if (event.type === "file-ended") report.endFile(remaining.shift() ?? job.name, event.ms);
    else if (event.type !== "ended") report.add(current(), event);
  }

  const problem = await runProcess(job, flags, onLine, signal);
  if (signal?.aborted) return false;
  const ms = performance.now() - began;
  const add = (type: TestResult["type"], detail = "") => report.add(current(), { type, name: "process", ms, detail });
  const endedEarly = job.files.length > 0 && !seen.has("ended");
  const isExplained = problem === "exit status 1" && seen.has("failed");
  if (endedEarly || (problem && !isExplained)) {
    const where = lastTest === undefined ? [] : [`last test: ${lastTest}`];
    add("failed", [...where, problem ?? "exited without reporting all its tests", ...output].join("\n"));
  } else if (job.files.length === 0) add("passed");
  if (job.files.length === 0) report.endFile(job.name, ms);
  for (const [index, file] of remaining.entries()) report.endFile(file, index === 0 ? ms : 0);
  return problem === undefined;
}
