/**
 * Logs that somebody follows while nodes lose their link and leaders change. A node that is asked again tells its lines again;
 * the reader is to get those that were written meanwhile, and none twice.
 */
import { crc32 } from "node:zlib";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { LogMessage, LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";

/** Of each task, for a reader who wanted only the last lines. By number, since the nodes' clocks may differ from this one. */
const CAUGHT_UP_LINES = 10_000n;

/** A line in a task's log. Lines that were written together have one time. */
interface Place {
  readonly time: bigint;
  /** Among those of that time, in one telling: that may have begun in their middle. */
  readonly nth: number;
  readonly sum: number;
}

/** Takes the lines of one telling in their order, and gives those that are new to the reader. */
export type LogFilter = (messages: readonly LogMessage[]) => LogMessage[];

export class LogDeduplicator {
  /** What to ask for again. */
  readonly again: LogSubscriptionOptions;
  /** By task: the last line that the reader got. A telling whose own last place is this very object goes on from there. */
  readonly #read = new Map<string, Place>();
  /** Tasks that have more of a past than the reader asked for. */
  readonly #older: ReadonlySet<string>;
  readonly #began: number;

  /** `tasks`: those that are there `now`. */
  constructor(options: LogSubscriptionOptions, tasks: readonly Pick<Task, "id">[], now: number) {
    const isTail = options.tail < 0n;
    this.again = isTail ? { ...options, tail: options.tail - CAUGHT_UP_LINES } : options;
    this.#older = new Set(isTail ? tasks.map(({ id }) => id) : []);
    this.#began = now;
  }

  /** `isAgain`: this telling was asked for by `again`. */
  sieve(isAgain: boolean): LogFilter {
    const told = new Map<string, Place>();
    const isNew = ({ context, data, timestamp }: LogMessage): boolean => {
      if (!context || !timestamp) return true;
      const { taskId } = context;
      const [last, read] = [told.get(taskId), this.#read.get(taskId)];
      const time = timestamp.seconds * 1_000_000_000n + BigInt(timestamp.nanos);
      const place = { time, nth: last?.time === time ? last.nth + 1 : 1, sum: crc32(data) };
      told.set(taskId, place);
      const passes = read
        ? last === read || time > read.time
        : !(isAgain && this.#older.has(taskId) && timestampMs(timestamp) < this.#began);
      const hasCaughtUp = time === read?.time && place.nth >= read.nth && place.sum === read.sum;
      if (passes || hasCaughtUp) this.#read.set(taskId, place);
      return passes;
    };
    return (messages) => messages.filter(isNew);
  }
}
