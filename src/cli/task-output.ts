/**
 * Prints the logs of tasks while they run. A followed log stream does not end when its task does. At the end, the
 * streams are therefore aborted, and each log is read once more to print the lines that are still missing.
 */
import { type EngineAddress, sendRequest } from "../base/engine-client.ts";
import { messageOf } from "../base/errors.ts";
import { OutputCutter } from "../base/output-cutter.ts";
import { printableLine } from "../base/quoting.ts";

type Streams = Record<"stdout" | "stderr", { write(text: string): unknown }>;

/** Identifies a log line. Lines that were written together share a timestamp, so `nth` counts among those. */
interface LinePosition {
  readonly time: string;
  readonly nth: number;
}

export class TaskOutput {
  readonly #target: EngineAddress;
  readonly #streams: Streams;
  readonly #abort = new AbortController();
  /** The last line printed, by task and stream. */
  readonly #printed = new Map<string, Map<string, LinePosition>>();
  readonly #following = new Map<string, Promise<unknown>>();

  constructor(target: EngineAddress, streams: Streams) {
    this.#target = target;
    this.#streams = streams;
  }

  /** Starts to follow each of these tasks that is not being followed, including those whose connection was lost. */
  follow(ids: readonly string[]): void {
    for (const id of ids.filter((taskId) => !this.#following.has(taskId))) {
      const reading = this.#read(id, this.#abort.signal).catch(() => {});
      this.#following.set(
        id,
        reading.then(() => this.#following.delete(id)),
      );
    }
  }

  async finish(): Promise<void> {
    this.#abort.abort();
    await Promise.all(this.#following.values());
    for (const id of this.#printed.keys()) {
      await this.#read(id).catch((error) =>
        this.#streams.stderr.write(
          `skein: the logs of task ${id} may be incomplete: ${printableLine(messageOf(error))}\n`,
        ),
      );
    }
  }

  /** Prints a task's new lines. With a `signal` it follows the log until aborted; without one it reads the log once. */
  async #read(id: string, signal?: AbortSignal): Promise<void> {
    const printed = this.#printed.get(id) ?? new Map<string, LinePosition>();
    this.#printed.set(id, printed);
    const path = `/tasks/${id}/logs?stdout=1&stderr=1&timestamps=1&follow=${signal ? 1 : 0}`;
    const response = await sendRequest(this.#target, { path, signal });
    const cutter = new OutputCutter(String(response.headers["content-type"]).includes("multiplexed"), true);
    const read = new Map<string, LinePosition>();
    for await (const part of response) {
      for (const { stream, text } of cutter.add(part)) {
        const time = /^\d{4}-\S+Z(?= )/.exec(text)?.[0];
        // Only the engine's own errors have no timestamp.
        if (time === undefined) throw new Error(text.trim());
        const before = read.get(stream);
        const last = printed.get(stream);
        const position = { time, nth: before?.time === time ? before.nth + 1 : 1 };
        read.set(stream, position);
        if (last && last !== before && (time < last.time || (time === last.time && position.nth <= last.nth))) continue;
        printed.set(stream, position);
        this.#streams[stream].write(text.slice(time.length + 1));
      }
    }
  }
}
