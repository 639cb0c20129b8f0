/** A client that writes into a container at rest holds its lock. One that stalls gives way to whoever waits for that. */
import { PassThrough, pipeline, type Readable } from "node:stream";
import type { Clock } from "../../../base/time/clock.ts";
import { conflict } from "../../../base/errors.ts";

const STALL_MS = 5_000;

/** The same bytes. Fails when none have come for a while and `awaited` says that somebody waits. */
export function abortWhenStalled(clock: Clock, source: Readable, awaited: () => boolean): Readable {
  let heard = false;
  const out = new PassThrough({
    transform(chunk, _, done) {
      heard = true;
      done(null, chunk);
    },
  });
  const cancel = clock.every(STALL_MS, () => {
    // A reader that is slow has bytes left: the fault is not the client's.
    if (!heard && out.readableLength === 0 && awaited()) {
      out.destroy(conflict("the copy was ended: its client sent nothing, and another command waits for the container"));
    }
    heard = false;
  });
  pipeline(source, out, cancel);
  return out;
}
