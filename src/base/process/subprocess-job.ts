/**
 * One job in a process of its own, for what may wait for a file server. One that does not answer holds its caller for minutes, or for
 * good: one of Node's four threads would be missed, and would keep this process from ending.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { finished, type Readable, type Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { fileURLToPath } from "node:url";
import { type ErrorCode, messageOf, SkeinError } from "../errors.ts";

export interface JobStreams {
  readonly input?: Readable;
  /** Is not ended. */
  readonly output?: Writable;
}

type Outcome = { readonly value?: unknown } | { readonly failure: string; readonly code?: ErrorCode };

/** The descriptor that the job has for `fd` of `runInSubprocess`. */
export const INHERITED_FD = 4;

/** The program `name` beside the module at `url`, as a source or as a bundle. */
export const siblingProgram = (url: string, name: string): string =>
  fileURLToPath(new URL(`./${name}.${url.endsWith(".ts") ? "ts" : "js"}`, url));

/** Settles only when the process has ended: until then it may work on what its caller would take away. */
export async function runInSubprocess(
  program: string,
  job: object,
  io: JobStreams & { fd?: number } = {},
): Promise<unknown> {
  const { input, output, fd } = io;
  const child = spawn(process.execPath, [program], {
    stdio: [input ? "pipe" : "ignore", output ? "pipe" : "ignore", "pipe", "ipc", fd ?? "ignore"],
  });
  await once(child, "spawn");
  const { stdin, stdout, stderr } = child;
  let outcome: Outcome | undefined;
  /** Of the caller's streams. To the job that looks like their end. */
  let broken: unknown;
  child.on("message", (message: Outcome) => {
    outcome = message;
  });
  // Not as arguments, which everybody may read: a job may have passwords.
  child.send(job, () => {});
  if (input && stdin) {
    input.pipe(stdin.on("error", () => {}));
    finished(input, { writable: false }, (error) => {
      broken ??= error ?? undefined;
      stdin.end();
    });
  }
  const passed =
    output &&
    stdout &&
    pipeline(stdout, output, { end: false }).catch((error) => {
      broken ??= error;
    });
  const [words, [, signal]] = await Promise.all([stderr ? text(stderr) : "", once(child, "close"), passed]);
  const failure = broken;
  input?.destroy();
  if (failure) throw failure;
  if (!outcome) throw new Error(words.trim() || `its process was ended by ${signal}`);
  if (!("failure" in outcome)) return outcome.value;
  throw outcome.code ? new SkeinError(outcome.code, outcome.failure) : new Error(outcome.failure);
}

/** All that the program of `runInSubprocess` does. It ends with its caller, whose successor may begin the same job anew. */
export function serveSubprocessJob<Job>(work: (job: Job) => unknown): void {
  // An upgrade has put this program under a daemon that hands jobs over in another way. To end well would tell it that all is done.
  if (!process.send) {
    process.stderr.write("skeind's files were replaced while it runs: restart it\n");
    process.exit(1);
  }
  process.once("disconnect", () => process.exit());
  process.once("message", async (job) => {
    let outcome: Outcome;
    try {
      outcome = { value: await work(job as Job) };
    } catch (error) {
      outcome = { failure: messageOf(error), ...(error instanceof SkeinError && { code: error.code }) };
    }
    // Behind all of its output.
    process.stdout.write("", () => process.send?.(outcome, () => process.exit()));
  });
}
