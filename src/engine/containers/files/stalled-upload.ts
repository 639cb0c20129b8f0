/**
 * Aborts a stalled upload. A client that copies into a stopped container holds its lock, and must not block other
 * operations.
 */
import { PassThrough, pipeline, type Readable } from "node:stream";
import type { Clock } from "../../../base/time/clock.ts";
import { conflict } from "../../../base/errors.ts";

const STALL_MS = 5_000;

/** Passes `source` through. Fails if no data arrives for `STALL_MS` while `awaited` reports a waiting operation. */
export function abortWhenStalled(clock: Clock, source: Readable, awaited: () => boolean): Readable {
  let hasProgress = false;
  const out = new PassThrough({
    transform(chunk, _, done) {
      hasProgress = true;
      done(null, chunk);
    },
  });
  const cancel = clock.every(STALL_MS, () => {
    // If data is still buffered, our reader is slow, not the client.
    if (!hasProgress && out.readableLength === 0 && awaited()) {
      out.destroy(
        conflict("the copy was aborted: its client sent nothing while another command was waiting for the container"),
      );
    }
    hasProgress = false;
  });
  pipeline(source, out, cancel);
  return out;
}
