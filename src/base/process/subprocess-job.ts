/**
 * Runs a job in a subprocess, for work that may block on a network file system. An unresponsive server blocks its
 * caller for minutes or indefinitely, which would tie up one of libuv's four pool threads and keep this process from
 * exiting.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { addAbortListener, once } from "node:events";
import { Duplex, finished, type Readable, type Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { fileURLToPath } from "node:url";
import { type ErrorCode, messageOf, SkeinError } from "../errors.ts";
import { splice } from "../net/splice.ts";

export interface JobStreams {
  readonly input?: Readable;
  /** Left open when the job finishes. */
  readonly output?: Writable;
}

interface JobOptions extends JobStreams {
  readonly fd?: number;
  /** A stream that is connected to the job's descriptor `CONNECTION_FD`. It is ended when the job finishes. */
  readonly connection?: Duplex | undefined;
  /** Kills the job and destroys its connection. */
  readonly signal?: AbortSignal | undefined;
  /** Wraps the creation of the process. */
  readonly launch?: (start: () => ChildProcess) => ChildProcess;
}

type Outcome = { readonly value?: unknown } | { readonly failure: string; readonly code?: ErrorCode };

/** The descriptor under which the job inherits the `fd` passed to `runInSubprocess`. */
export const INHERITED_FD = 4;
/** The descriptor of the blocking socket that leads to the `connection`. */
export const CONNECTION_FD = 5;

/** The path of the program `name` in the directory of the module at `url`, whether source or bundle. */
export const siblingProgram = (url: string, name: string): string =>
  fileURLToPath(new URL(`./${name}.${url.endsWith(".ts") ? "ts" : "js"}`, url));

/**
 * Runs `program` with the job and returns its result. Settles only after the subprocess has exited, because until then
 * it may still use files that the caller would remove.
 */
export async function runInSubprocess(program: string, job: object, io: JobOptions = {}): Promise<unknown> {
  const { input, output, fd, connection, launch = (start) => start() } = io;
  const pipeIf = (stream: unknown) => (stream ? "pipe" : "ignore");
  io.signal?.throwIfAborted();
  const child = launch(() =>
    // SIGUSR1 would start a debugger, and a confined program may be able to send it.
    spawn(process.execPath, ["--disable-sigusr1", program], {
      stdio: [pipeIf(input), pipeIf(output), "pipe", "ipc", fd ?? "ignore", pipeIf(connection)],
    }),
  );
  using _kill =
    io.signal &&
    addAbortListener(io.signal, () => {
      child.kill("SIGKILL");
      connection?.destroy();
    });
  await once(child, "spawn");
  const socket = child.stdio.at(CONNECTION_FD);
  if (connection && socket instanceof Duplex) splice(connection, socket);
  const { stdin, stdout, stderr } = child;
  let outcome: Outcome | undefined;
  /** The first error of the caller's streams. The job sees it only as EOF. */
  let broken: unknown;
  child.on("message", (message: Outcome) => {
    outcome = message;
  });
  // The job is sent over IPC because it may contain passwords, and arguments are readable by all users.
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
  const [errorOutput, [, signal]] = await Promise.all([stderr ? text(stderr) : "", once(child, "close"), passed]);
  const failure = broken;
  input?.destroy();
  io.signal?.throwIfAborted();
  if (failure) throw failure;
  if (!outcome) throw new Error(errorOutput.trim() || `the subprocess was killed by ${signal}`);
  if (!("failure" in outcome)) return outcome.value;
  throw outcome.code ? new SkeinError(outcome.code, outcome.failure) : new Error(outcome.failure);
}

/**
 * The main function of a program for `runInSubprocess`. It exits with its parent, whose successor may start the same
 * job again.
 */
export function serveSubprocessJob<Job>(work: (job: Job) => unknown): void {
  // An upgrade has replaced this program under a daemon that passes jobs differently. Exit code 0 would falsely report
  // success.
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
    // The outcome is sent after all output has been flushed.
    process.stdout.write("", () => process.send?.(outcome, () => process.exit()));
  });
}
