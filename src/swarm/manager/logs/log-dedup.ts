/**
 * Deduplicates followed logs across reconnects and leader changes. A node that is resubscribed replays its lines; the
 * reader must get the lines written in the meantime, and none twice.
 */
import { crc32 } from "node:zlib";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { LogMessage, LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";

/**
 * Extra lines to replay per task for a `tail` reader. It is a count, because the nodes' clocks may differ from this
 * one.
 */
const CAUGHT_UP_LINES = 10_000n;

/** A position in a task's log. Lines that were written together share a timestamp. */
interface Position {
  readonly time: bigint;
  /** The index among lines with this timestamp within one stream, which may have started in the middle of them. */
  readonly nth: number;
  readonly sum: number;
}

/** Takes one stream's lines in order and returns those that the reader has not seen. */
export type LogFilter = (messages: readonly LogMessage[]) => LogMessage[];

export class LogDeduplicator {
  /** The options to resubscribe with. */
  readonly again: LogSubscriptionOptions;
  /** The last line delivered for each task. A stream whose own last position is this same object is in sync. */
  readonly #read = new Map<string, Position>();
  /** Tasks that may have more history than the reader requested. */
  readonly #older: ReadonlySet<string>;
  readonly #began: number;

  /** `tasks` are the tasks that exist at `now`. */
  constructor(options: LogSubscriptionOptions, tasks: readonly Pick<Task, "id">[], now: number) {
    const isTail = options.tail < 0n;
    this.again = isTail ? { ...options, tail: options.tail - CAUGHT_UP_LINES } : options;
    this.#older = new Set(isTail ? tasks.map(({ id }) => id) : []);
    this.#began = now;
  }

  /** Creates the filter for one stream. `isReplay` means that it was requested with `again`. */
  createFilter(isReplay: boolean): LogFilter {
    const positions = new Map<string, Position>();
    const isNew = ({ context, data, timestamp }: LogMessage): boolean => {
      if (!context || !timestamp) return true;
      const { taskId } = context;
      const [last, read] = [positions.get(taskId), this.#read.get(taskId)];
      const time = timestamp.seconds * 1_000_000_000n + BigInt(timestamp.nanos);
      const place = { time, nth: last?.time === time ? last.nth + 1 : 1, sum: crc32(data) };
      positions.set(taskId, place);
      const passes = read
        ? last === read || time > read.time
        : !(isReplay && this.#older.has(taskId) && timestampMs(timestamp) < this.#began);
      const hasCaughtUp = time === read?.time && place.nth >= read.nth && place.sum === read.sum;
      if (passes || hasCaughtUp) this.#read.set(taskId, place);
      return passes;
    };
    return (messages) => messages.filter(isNew);
  }
}
