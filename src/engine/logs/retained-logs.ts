/**
 * Stores the logs of removed task containers, each in a directory with its `task.json`. `retention.ts` has the rules.
 * The files are hard links to the container's, so that retaining copies nothing, and a forwarder can still take them.
 */
import { createReadStream, createWriteStream, linkSync, mkdirSync, renameSync, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { pipeline } from "node:stream/promises";
import { Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { dict, int, str, struct } from "../../base/go-json.ts";
import type { Logger } from "../../base/log.ts";
import { namesIn, readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { DeferredCleanup } from "../deferred-cleanup.ts";
import type { RetainedLogIndex, RetainedTask } from "../types.ts";
import { evictionOrder, LOG_RETENTION_MS, MAX_SERVICE_BYTES } from "./retention.ts";

const FILE = "task.json";
const LOG = "log";
const EXPIRY_INTERVAL_MS = 10 * 60_000;
const BLOCK_BYTES = 4096;
/** The directory and `task.json` count too, which bounds the number of tasks. */
const OVERHEAD_BYTES = 2 * BLOCK_BYTES;
/** How much one call of `reclaim` frees. */
const RECLAIM_BYTES = 16 * 2 ** 20;

const retainedTask = struct({
  serviceId: str,
  taskId: str,
  slot: int,
  version: str,
  createdAt: int,
  endedAt: int,
  removedAt: int,
  attributes: dict(str),
});

interface StoredFile {
  /** What follows the log's name: "", ".1", ".2.gz". */
  readonly suffix: string;
  readonly bytes: number;
}

interface RetainedLog extends RetainedTask {
  readonly path: string;
  /** Newest first. */
  files: StoredFile[];
}

const diskBytes = ({ files }: RetainedLog): number =>
  files.reduce((sum, { bytes }) => sum + Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES, OVERHEAD_BYTES);

const totalBytes = (logs: readonly RetainedLog[]): number => logs.reduce((sum, log) => sum + diskBytes(log), 0);

function filesOf(path: string): StoredFile[] {
  const name = basename(path);
  const ageOf = (suffix: string) => Number(suffix.split(".")[1] ?? 0);
  return namesIn(dirname(path))
    .flatMap((file) => (file.startsWith(name) ? file.slice(name.length) : []))
    .filter((suffix) => /^(\.\d+(\.gz)?)?$/.test(suffix))
    .sort((first, second) => ageOf(first) - ageOf(second))
    .map((suffix) => ({ suffix, bytes: statSync(path + suffix).size }));
}

export class RetainedLogs implements RetainedLogIndex, AsyncDisposable {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #leftovers: DeferredCleanup;
  readonly #maxBytes: number;
  /** By service, then by path. */
  readonly #services = new Map<string, Map<string, RetainedLog>>();
  /** Serializes deletions. */
  readonly #mutex = new Mutex();
  readonly #cancelExpiry: () => void;

  constructor(dir: string, clock: Clock, log: Logger, leftovers: DeferredCleanup, maxBytes = MAX_SERVICE_BYTES) {
    this.#dir = dir;
    this.#clock = clock;
    this.#log = log;
    this.#leftovers = leftovers;
    this.#maxBytes = maxBytes;
    for (const name of namesIn(dir)) this.#load(join(dir, name));
    const enforceAll = () => {
      for (const serviceId of this.services()) this.#enforce(serviceId);
    };
    this.#cancelExpiry = clock.every(EXPIRY_INTERVAL_MS, enforceAll);
    enforceAll();
  }

  services(): string[] {
    return [...this.#services.keys()];
  }

  of(serviceId: string): RetainedLog[] {
    return [...(this.#services.get(serviceId)?.values() ?? [])];
  }

  get bytes(): number {
    return totalBytes(this.#all());
  }

  /** Call this before the container's files are deleted. A failure does not keep the container from being removed. */
  add(containerId: string, source: string, task: RetainedTask): void {
    const place = join(this.#dir, containerId);
    const path = join(place, LOG);
    // A crash interrupted the container's removal after its log was retained.
    if (this.#services.get(task.serviceId)?.has(path)) return;
    try {
      const files = filesOf(source);
      if (files.every(({ bytes }) => bytes === 0)) return;
      mkdirSync(place, { recursive: true, mode: 0o700 });
      for (const { suffix } of files) linkSync(source + suffix, path + suffix);
      writeFileAtomicNoSync(join(place, FILE), JSON.stringify(task));
      this.#index({ ...task, path, files });
      this.#enforce(task.serviceId);
    } catch (error) {
      this.#log.warn("failed to retain a removed task's log; its lines are lost", { task: task.taskId, error });
      this.#leftovers.remove(place);
    }
  }

  removeServices(serviceIds: readonly string[]): Promise<void> {
    return this.#delete(async () => {
      for (const log of serviceIds.flatMap((id) => this.of(id))) await this.#remove(log);
    });
  }

  /** Deletes some of the logs, for a disk that is nearly full. Returns false if there were none. */
  async reclaim(): Promise<boolean> {
    const before = this.bytes;
    await this.#delete(() => this.#free(this.#all(), RECLAIM_BYTES));
    return this.bytes < before;
  }

  /** Resolves when the deletions that are due have finished. */
  settled(): Promise<void> {
    return this.#mutex.run(async () => {});
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#cancelExpiry();
    return this.settled();
  }

  #all(): RetainedLog[] {
    return this.services().flatMap((id) => this.of(id));
  }

  #load(place: string): void {
    try {
      const text = readFileIfAny(join(place, FILE));
      const path = join(place, LOG);
      // A crash or a power failure interrupted `add` or a deletion.
      if (!text) this.#leftovers.remove(place);
      else this.#index({ ...retainedTask(parseDocument("retained log", text), ""), path, files: filesOf(path) });
    } catch (error) {
      this.#leftovers.note(place, messageOf(error));
    }
  }

  #index(log: RetainedLog): void {
    this.#services.set(log.serviceId, (this.#services.get(log.serviceId) ?? new Map()).set(log.path, log));
  }

  #delete(work: () => Promise<void>): Promise<void> {
    return this.#mutex.run(work).catch((error) => {
      this.#log.warn("failed to delete the logs of removed tasks; will retry", { error });
    });
  }

  #enforce(serviceId: string): void {
    void this.#delete(async () => {
      for (const log of this.of(serviceId)) {
        if (this.#clock.now() - log.removedAt >= LOG_RETENTION_MS) await this.#remove(log);
        else if ((log.files[0]?.bytes ?? 0) + OVERHEAD_BYTES > this.#maxBytes) await this.#keepEnd(log);
      }
      const logs = this.of(serviceId);
      await this.#free(logs, totalBytes(logs) - this.#maxBytes);
    });
  }

  /** Deletes at least `bytes`, one file at a time, so that a task's last lines go last. */
  async #free(logs: readonly RetainedLog[], bytes: number): Promise<void> {
    let missing = bytes;
    for (const log of missing > 0 ? evictionOrder(logs) : []) {
      const target = diskBytes(log) - missing;
      await this.#dropRotated(log, target);
      missing = diskBytes(log) - target;
      if (missing <= 0) return;
      missing -= diskBytes(log);
      await this.#remove(log);
      if (missing <= 0) return;
    }
  }

  async #dropRotated(log: RetainedLog, targetBytes: number): Promise<void> {
    while (log.files.length > 1 && diskBytes(log) > targetBytes) {
      await removeTreeLater(log.path + log.files.at(-1)?.suffix);
      log.files.pop();
    }
  }

  /** Cuts a log whose newest file alone is over the limit to half the limit. Readers skip the partial first line. */
  async #keepEnd(log: RetainedLog): Promise<void> {
    await this.#dropRotated(log, 0);
    const [{ suffix, bytes } = { suffix: "", bytes: 0 }] = log.files;
    const path = log.path + suffix;
    const end = `${log.path}.tmp`;
    try {
      const start = bytes - Math.floor(this.#maxBytes / 2);
      await pipeline(createReadStream(path, { start }), createWriteStream(end, { mode: 0o640 }));
      // Freeing a large file takes long, so it is not left to the rename.
      await removeTreeLater(path);
      renameSync(end, path);
      log.files = filesOf(log.path);
    } catch (error) {
      this.#log.warn("failed to shorten a removed task's log; its lines are lost", { task: log.taskId, error });
      await this.#remove(log);
    }
  }

  async #remove({ serviceId, path }: RetainedLog): Promise<void> {
    await removeTreeLater(dirname(path));
    const logs = this.#services.get(serviceId);
    logs?.delete(path);
    if (logs?.size === 0) this.#services.delete(serviceId);
  }
}
