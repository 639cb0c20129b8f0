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
/** Removed tasks are forgotten whenever this many new tasks have logged. */
const SWEEP_TASKS = 100;

/** A position in a task's log. Lines that were written together share a timestamp. */
interface Position {
  readonly time: bigint;
  /** The index among lines with this timestamp within one stream, which may have started in the middle of them. */
  readonly nth: number;
  readonly sum: number;
}

interface TaskProgress {
  /** The last line delivered. A stream whose own last position is this same object is in sync. */
  read?: Position;
  /** The previous sweep found the task removed. It stays until the next one, because its node may still send lines. */
  isRemoved?: boolean;
}

/** Takes one stream's lines in order and returns those that the reader has not seen. */
export type LogFilter = (messages: readonly LogMessage[]) => LogMessage[];

export class LogDeduplicator {
  /** The options to resubscribe with. */
  readonly again: LogSubscriptionOptions;
  readonly #tasks = new Map<string, TaskProgress>();
  /** Tasks that may have more history than the reader requested. */
  readonly #older: ReadonlySet<string>;
  readonly #began: number;
  readonly #exists: (taskId: string) => boolean;
  #added = 0;

  /** `tasks` are the tasks that exist at `now`. */
  constructor(
    options: LogSubscriptionOptions,
    tasks: readonly Pick<Task, "id">[],
    now: number,
    exists: (taskId: string) => boolean,
  ) {
    const isTail = options.tail < 0n;
    // The positions of removed tasks are forgotten, so their lines are not requested again.
    this.again = { ...options, withRemoved: false, ...(isTail && { tail: options.tail - CAUGHT_UP_LINES }) };
    this.#older = new Set(isTail ? tasks.map(({ id }) => id) : []);
    this.#began = now;
    this.#exists = exists;
  }

  /** Creates the filter for one stream. `isReplay` means that it was requested with `again`. */
  createFilter(isReplay: boolean): LogFilter {
    const positions = new WeakMap<TaskProgress, Position>();
    const isNew = ({ context, data, timestamp }: LogMessage): boolean => {
      if (!context || !timestamp) return true;
      const { taskId } = context;
      const task = this.#tasks.get(taskId) ?? this.#add(taskId);
      const last = positions.get(task);
      const read = task.read;
      const time = timestamp.seconds * 1_000_000_000n + BigInt(timestamp.nanos);
      const place = { time, nth: last?.time === time ? last.nth + 1 : 1, sum: crc32(data) };
      positions.set(task, place);
      const passes = read
        ? last === read || time > read.time
        : !(isReplay && this.#older.has(taskId) && timestampMs(timestamp) < this.#began);
      const hasCaughtUp = time === read?.time && place.nth >= read.nth && place.sum === read.sum;
      if (passes || hasCaughtUp) task.read = place;
      return passes;
    };
    return (messages) => messages.filter(isNew);
  }

  #add(taskId: string): TaskProgress {
    if (++this.#added % SWEEP_TASKS === 0) this.#sweep();
    const task = {};
    this.#tasks.set(taskId, task);
    return task;
  }

  #sweep(): void {
    for (const [id, task] of this.#tasks) {
      const isRemoved = !this.#exists(id);
      if (isRemoved && task.isRemoved) this.#tasks.delete(id);
      task.isRemoved = isRemoved;
    }
  }
}
