/** The traffic of one attached client: output queued to it in order, its input handed to the process. */
import type { Writable } from "node:stream";
import type { AsyncQueue } from "../../../base/async.ts";
import { errnoOf } from "../../../base/errors.ts";
import type { OutputChunk } from "../../../runtime/types.ts";
import type { AttachIo } from "../../types.ts";
import { DetachScanner } from "./detach.ts";
import type { Backlog } from "./backpressure.ts";

export interface SessionParts {
  readonly io: AttachIo;
  /** Chunks for the client; its end is the end of the session. */
  readonly output: AsyncQueue<OutputChunk>;
  /** Holds the process up for a client that takes them slowly. */
  readonly backlog: Backlog;
  /** Where input goes; undefined discards it. Resolves when there is a process. */
  readonly stdin: Promise<Writable | undefined> | undefined;
  /** Called when the client's input has ended, or the client is gone; with where it went. */
  readonly inputEnded: (stdin: Writable | undefined) => void;
  /** Key sequence that ends the session, on terminals. */
  readonly detachKeys: Buffer | undefined;
}

/** Resolves with "detached" when the client left by keys, "over" otherwise. */
export async function runSession(parts: SessionParts): Promise<"over" | "detached"> {
  const { io, output } = parts;
  let detached = false;
  const leave = () => output.end();
  io.signal.addEventListener("abort", leave, { once: true });
  if (io.signal.aborted) leave();
  const feeding = parts.stdin
    ? feed(parts, parts.stdin).then((result) => {
        if (result === "detached") {
          detached = true;
          output.end();
        }
      })
    : discard(io);
  feeding.catch(() => {});
  try {
    for await (const chunk of output) {
      if (io.signal.aborted || detached) break;
      await io.write(chunk);
      parts.backlog.done(chunk.data.length);
    }
  } finally {
    io.signal.removeEventListener("abort", leave);
  }
  return detached ? "detached" : "over";
}

/** Reads the input to nothing, so that the end of the connection is noticed. */
async function discard(io: AttachIo): Promise<void> {
  io.input.resume();
}

async function feed(parts: SessionParts, target: Promise<Writable | undefined>): Promise<"ended" | "detached"> {
  const scanner = parts.detachKeys && new DetachScanner(parts.detachKeys);
  const stdin = await target;
  try {
    for await (const chunk of parts.io.input) {
      const typed = scanner ? scanner.push(Buffer.from(chunk)) : { pass: chunk, detached: false };
      if (stdin?.writable && typed.pass.length > 0 && !stdin.write(typed.pass)) {
        await drained(stdin);
      }
      if (typed.detached) return "detached";
    }
  } catch (error) {
    // Closed from this side, by a daemon that ends: the process goes on.
    if (errnoOf(error) === "ERR_STREAM_PREMATURE_CLOSE") throw error;
  }
  parts.inputEnded(stdin);
  return "ended";
}

/** Resolves when there is room for more, or nobody who would read it. */
function drained(stdin: Writable): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      stdin.off("drain", done).off("close", done);
      resolve();
    };
    stdin.on("drain", done).on("close", done);
  });
}
