/**
 * Stores the events of this host and, on managers, of the swarm for seven days. The format is JSON Lines, in files of a
 * few megabytes and at most a day, named after their start time. Writes are batched; a crash truncates at most one
 * line.
 */
import { appendFile, mkdir, readdir, readFile, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { EngineEvent, Events } from "../types.ts";
import type { EventQuery, StoredEvent } from "../event-types.ts";
import { parseJsonIfValid } from "../../base/collections/object.ts";

const DAYS = 7;
const DAY_MS = 86_400_000;
const FILE_BYTES = 4 << 20;
const TOTAL_BYTES = 64 << 20;
const BATCH_DELAY_MS = 1_000;
/** Limits the write queue, which bounds memory use when the disk hangs. */
const MAX_WAITING = 20_000;
const MAX_LABEL_TEXT = 4_096;
export const MAX_EVENTS_RETURNED = 1_000;

const states = new Set(["running", "complete", "failed", "rejected", "shutdown", "orphaned"]);
const containers = new Set(["start", "die", "oom", "destroy"]);

/**
 * Whether the event only means that this node set up a swarm network for its first task, or tore it down after its
 * last. Such an event has a swarm ID (25 characters) and the attribute `type`, which the managers' events lack.
 */
const isLocalSetupOfSwarmNetwork = ({ type, action, id, attributes }: StoredEvent): boolean =>
  type === "network" && ["create", "destroy"].includes(action) && id.length === 25 && "type" in attributes;

/** Checks the container's name as well as its task label, because an image can set the label but not the name. */
function isTaskContainer({ attributes }: EngineEvent): boolean {
  const { "com.docker.swarm.task.id": taskId, name = "" } = attributes;
  return Boolean(taskId) && name.endsWith(`.${taskId}`);
}

/**
 * Selects the events worth storing. A task passes through a dozen states a second, and its container's events repeat
 * them.
 */
export function isPersisted(event: EngineEvent): boolean {
  const { type, action, attributes } = event;
  if (isLocalSetupOfSwarmNetwork(event)) return false;
  // A task without a service only attaches a standalone container to a network.
  if (type === "task") return attributes.service !== "" && states.has(attributes["state.new"] ?? "");
  if (type === "container") return containers.has(action) && !isTaskContainer(event);
  if (action === "connect" || action === "disconnect") return false;
  return (
    ["service", "node", "network", "secret", "config", "volume", "daemon"].includes(type) &&
    action !== "mount" &&
    action !== "unmount"
  );
}

/** Limits the labels in a container event. An image with megabytes of labels would evict all other stored events. */
function withLimitedLabels(event: EngineEvent): EngineEvent {
  if (event.type !== "container") return event;
  let room = MAX_LABEL_TEXT;
  const kept = Object.entries(event.attributes).filter(([key, value]) => {
    if (key === "name" || key === "image" || (["exitCode", "restarting"].includes(key) && event.action === "die"))
      return true;
    if (key.length + value.length > room) return false;
    room -= JSON.stringify([key, value]).length;
    return room >= 0;
  });
  return { ...event, attributes: Object.fromEntries(kept) };
}

const startOf = (file: string): number => Number.parseInt(file, 10);
const isFull = (file: string, bytes: number, now: number): boolean =>
  bytes >= FILE_BYTES || now - startOf(file) >= DAY_MS;

export class EventStore implements AsyncDisposable {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #stops: (() => void)[];
  #waiting: string[] = [];
  /** The time of the oldest queued event. */
  #since = 0;
  #file = "";
  #bytes = 0;
  #writing: Promise<void> = Promise.resolve();
  #failing = false;

  constructor(dir: string, events: Events, clock: Clock, log: Logger) {
    this.#dir = dir;
    this.#clock = clock;
    this.#log = log;
    const onEvent = (event: EngineEvent) => {
      if (isPersisted(event)) this.#enqueue(withLimitedLabels(event));
    };
    this.#stops = [events.stream.on(onEvent), events.tasks.on(onEvent)];
  }

  add(event: Omit<StoredEvent, "at">): void {
    this.#enqueue({ ...event, at: this.#clock.now() });
  }

  #enqueue({ action, at, attributes, id, type }: StoredEvent): void {
    if (this.#waiting.length >= MAX_WAITING) return;
    if (this.#waiting.length === 0) {
      this.#since = at;
      this.#clock.after(BATCH_DELAY_MS, () => void this.flush());
    }
    this.#waiting.push(`${JSON.stringify({ at, type, action, id, attributes } satisfies StoredEvent)}\n`);
  }

  /** Newest first. */
  async read({ about, before, limit, exclude = [] }: EventQuery): Promise<StoredEvent[]> {
    await this.flush();
    const terms = about.toLowerCase().split(/\s+/).filter(Boolean);
    const found: StoredEvent[] = [];
    for (const name of (await this.#files()).reverse()) {
      if (before > 0 && startOf(name) >= before) continue;
      const text = await readFile(join(this.#dir, name), "utf8").catch(() => "");
      for (const line of text.split("\n").reverse()) {
        const lower = line.toLowerCase();
        if (line === "" || !terms.every((word) => lower.includes(word))) continue;
        const event = parse(line);
        if (!event || (before > 0 && event.at >= before) || exclude.includes(event.type)) continue;
        // Files that earlier versions wrote may still contain these events.
        if (isLocalSetupOfSwarmNetwork(event)) continue;
        found.push(event);
        if (found.length >= Math.min(limit, MAX_EVENTS_RETURNED)) return found;
      }
    }
    return found;
  }

  flush(): Promise<void> {
    this.#writing = this.#writing.then(() => this.#write());
    return this.#writing;
  }

  async #write(): Promise<void> {
    const lines = this.#waiting;
    const since = this.#since;
    if (lines.length === 0) return;
    this.#waiting = [];
    const text = lines.join("");
    try {
      if (this.#file === "" || isFull(this.#file, this.#bytes, since)) await this.#openFile(since);
      await appendFile(join(this.#dir, this.#file), text, { mode: 0o600 });
      this.#bytes += Buffer.byteLength(text);
      this.#failing = false;
    } catch (error) {
      if (!this.#failing) this.#log.warn("failed to store events", { error: messageOf(error) });
      this.#failing = true;
    }
  }

  /** Continues the last file or starts a new one, and deletes expired files. */
  async #openFile(since: number): Promise<void> {
    await mkdir(this.#dir, { recursive: true, mode: 0o700 });
    const files = await this.#files();
    const last = files.at(-1);
    const size = last ? await this.#sizeOf(last) : 0;
    if (last && !isFull(last, size, since)) [this.#file, this.#bytes] = [last, size];
    else [this.#file, this.#bytes] = [`${String(Math.floor(since)).padStart(15, "0")}.jsonl`, 0];
    // A file's age is judged by the start time of the next file, because earlier versions appended to a file for
    // months.
    let next = this.#file;
    let total = FILE_BYTES;
    for (const name of files.filter((file) => file !== this.#file).reverse()) {
      total += await this.#sizeOf(name);
      const isExpired = this.#clock.now() - startOf(next) > DAYS * DAY_MS;
      if (isExpired || total > TOTAL_BYTES) await rm(join(this.#dir, name), { force: true });
      next = name;
    }
  }

  async #sizeOf(file: string): Promise<number> {
    return (await stat(join(this.#dir, file))).size;
  }

  async #files(): Promise<string[]> {
    const names = await readdir(this.#dir).catch(() => []);
    return names.filter((name) => /^\d{15}\.jsonl$/.test(name)).sort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const stop of this.#stops) stop();
    await this.flush();
  }
}

function parse(line: string): StoredEvent | undefined {
  // A crash may have truncated the line.
  return parseJsonIfValid(line) as StoredEvent | undefined;
}
