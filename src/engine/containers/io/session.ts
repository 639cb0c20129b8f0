/**
 * Streams the I/O of one attached client: sends it the queued output in order, and forwards its input to the process.
 */
import type { Writable } from "node:stream";
import { paced } from "../../../base/bulk.ts";
import type { AsyncQueue } from "../../../base/async.ts";
import { errnoOf } from "../../../base/errors.ts";
import type { OutputChunk } from "../../../runtime/types.ts";
import type { AttachIo } from "../../types.ts";
import { DetachScanner } from "./detach.ts";
import type { Backlog } from "../../logs/backpressure.ts";

export interface SessionParts {
  readonly io: AttachIo;
  /** Output for the client. The session ends when this queue does. */
  readonly output: AsyncQueue<OutputChunk>;
  /** Applies backpressure to the process when the client is slow. */
  readonly backlog: Backlog;
  /** The destination of input; undefined discards it. Resolves when there is a process. */
  readonly stdin: Promise<Writable | undefined> | undefined;
  /** Called with the destination when the client closes its input or disconnects. */
  readonly inputEnded: (stdin: Writable | undefined) => void;
  /** Key sequence that ends the session, on terminals. */
  readonly detachKeys: Buffer | undefined;
}

/** Resolves with "detached" if the client typed the detach keys, otherwise with "over". */
export async function runIoSession(parts: SessionParts): Promise<"over" | "detached"> {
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

/** Drains the input, so that a closed connection is noticed. */
async function discard(io: AttachIo): Promise<void> {
  io.input.resume();
}

async function feed(parts: SessionParts, target: Promise<Writable | undefined>): Promise<"ended" | "detached"> {
  const scanner = parts.detachKeys && new DetachScanner(parts.detachKeys);
  const stdin = await target;
  try {
    // By default the loop's end would destroy the connection, which still carries the output.
    for await (const chunk of paced<Buffer>(parts.io.input.iterator({ destroyOnReturn: false }))) {
      const typed = scanner ? scanner.push(Buffer.from(chunk)) : { pass: chunk, detached: false };
      if (stdin?.writable && typed.pass.length > 0 && !stdin.write(typed.pass)) {
        await drained(stdin);
      }
      if (typed.detached) return "detached";
    }
  } catch (error) {
    // The daemon closed the stream because it is shutting down. The process keeps running.
    if (errnoOf(error) === "ERR_STREAM_PREMATURE_CLOSE") throw error;
  }
  parts.inputEnded(stdin);
  return "ended";
}

/** Resolves when the stream drains or closes. */
function drained(stdin: Writable): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      stdin.off("drain", done).off("close", done);
      resolve();
    };
    stdin.on("drain", done).on("close", done);
  });
}
