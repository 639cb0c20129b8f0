/**
 * The log of one container: one writer and any number of followers. All drivers use the same file format, except
 * `none`, which stores nothing. Forwarding drivers add a forwarder, which reads the files like any other follower.
 */
import { statSync } from "node:fs";
import { SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { OutputChunk } from "../../runtime/types.ts";
import type { HostConfig } from "../request-schemas.ts";
import { parseRfc3339 } from "../time.ts";
import type { LogEntry, LogOptions } from "../types.ts";
import { parseSize } from "../values.ts";
import { BATCH, LineBatch } from "./json-file-encoder.ts";
import { RotatingFile } from "./files.ts";
import type { LogForwarder } from "./forward/forwarder.ts";
import { FollowNotifier } from "./follow-notifier.ts";
import { type CutLine, LineCutter } from "./lines.ts";
import { type ReadOptions, readEntries } from "./read.ts";
import { isQueue, type Rotation, rotationOf } from "./rotation.ts";
import { RotatedFiles } from "./rotated-files.ts";

export class ContainerLog {
  readonly path: string;
  /** The container attributes stored with each line. */
  readonly attributes: Readonly<Record<string, string>>;
  /**
   * The buffer size for `mode=non-blocking`; output beyond it is dropped. If undefined, the process is blocked instead.
   */
  readonly buffer: number | undefined;
  readonly #config: HostConfig["LogConfig"];
  readonly #report: Logger;
  readonly notifier = new FollowNotifier();
  /** Set for forwarding drivers. */
  forwarder: LogForwarder | undefined;
  readonly #batch: LineBatch;
  #cutter = new LineCutter();
  readonly #rotation: Rotation;
  #rotated: RotatedFiles | undefined;
  #file: RotatingFile | undefined;

  constructor(
    path: string,
    given: HostConfig["LogConfig"],
    report: Logger,
    attributes: Readonly<Record<string, string>> = {},
  ) {
    // Discard the options of the driver `none`, because they were never validated.
    const config = given.Type === "none" ? { ...given, Config: {} } : given;
    this.path = path;
    this.attributes = attributes;
    this.#batch = new LineBatch(attributes);
    this.#config = config;
    this.#rotation = rotationOf(config);
    this.buffer =
      config.Config.mode === "non-blocking" ? parseSize(config.Config["max-buffer-size"] || "1m") : undefined;
    this.#report = report;
  }

  get isEnabled(): boolean {
    return this.#config.Type !== "none";
  }

  get isReadable(): boolean {
    return this.isEnabled && !isQueue(this.#config);
  }

  /** Whether the process must be blocked because the next write would rotate away unsent lines. */
  get full(): boolean {
    const { maxSize } = this.#rotation;
    const size = this.#file?.size ?? 0;
    return maxSize !== undefined && size >= maxSize && !this.#mayRotate(size);
  }

  #mayRotate(size: number): boolean {
    return this.forwarder?.mayRotate(size, this.#rotation.maxFiles) ?? true;
  }

  /** Writes process output. Its complete lines are in the file when this returns. */
  write(chunk: OutputChunk): void {
    if (this.isEnabled) this.#add(this.#cutter.push(chunk));
  }

  /** The batch size limit. A file may exceed its maximum size by one line, but not by a batch. */
  get #batchLimit(): number {
    const { maxSize = Number.POSITIVE_INFINITY } = this.#rotation;
    return Math.min(BATCH, maxSize - (this.#file?.size ?? 0));
  }

  #add(lines: readonly CutLine[]): void {
    for (const line of lines) {
      this.#batch.add(line);
      if (this.#batch.size >= this.#batchLimit) this.#flush();
    }
    this.#flush();
  }

  #flush(): void {
    if (this.#batch.size === 0) return;
    const bytes = this.#batch.take();
    try {
      this.#rotated ??= new RotatedFiles(this.path, this.#rotation, this.notifier);
      this.#file ??= new RotatingFile(this.path, this.#rotation, this.#rotated);
      this.#file.append(bytes, this.#mayRotate(this.#file.size));
      this.notifier.notify();
    } catch (error) {
      this.#report.error("failed to write a container's log; lines were lost", { path: this.path, error });
    }
  }

  /** Writes unterminated lines as partial entries, so that readers can reassemble them. */
  writeUnfinished(): void {
    this.#add(this.#cutter.end().map((line) => ({ ...line, partial: true })));
  }

  /** Ends the run: writes unterminated lines and ends the followers. */
  end(): void {
    this.#add(this.#cutter.end());
    this.#cutter = new LineCutter();
    this.notifier.endRun(this.#file?.size ?? statSync(this.path, { throwIfNoEntry: false })?.size ?? 0);
    this.#file?.close();
    this.#file = undefined;
  }

  /** Resolves when the compression of rotated files has finished. */
  async settled(): Promise<void> {
    await this.#rotated?.settled();
  }

  /** Reads entries in batches. `running` is whether there is a process whose output can be followed. */
  readSome(options: LogOptions, running: boolean): AsyncIterable<readonly LogEntry[]> {
    if (!this.isReadable) throw new SkeinError("notImplemented", "configured logging driver does not support reading");
    return readSelected(this.path, this.notifier, options, options.follow && running ? this.notifier.run : undefined);
  }
}

/** Reads a log that has no writer. */
export const readStoredLog = (path: string, options: LogOptions): AsyncIterable<readonly LogEntry[]> =>
  readSelected(path, new FollowNotifier(), options, undefined);

async function* readSelected(
  path: string,
  notifier: FollowNotifier,
  options: LogOptions,
  follow: ReadOptions["follow"],
): AsyncGenerator<readonly LogEntry[]> {
  const { tail, since, signal } = options;
  const verdictOn = selector(options);
  for await (const entries of readEntries(path, notifier, { tail, since, follow, signal })) {
    if (signal.aborted) return;
    const verdicts = entries.map(verdictOn);
    const end = verdicts.indexOf("done");
    const selected = entries.filter((_, index) => verdicts[index] === "yes" && (end < 0 || index < end));
    if (selected.length > 0) yield selected;
    if (end >= 0) return;
  }
}

function selector(options: LogOptions): (entry: LogEntry) => "yes" | "no" | "done" {
  return (entry) => {
    const at = options.since !== undefined || options.until !== undefined ? (parseRfc3339(entry.time) ?? 0) : 0;
    if (options.until !== undefined && at > options.until) return "done";
    if (options.since !== undefined && at < options.since) return "no";
    return options[entry.stream] ? "yes" : "no";
  };
}
