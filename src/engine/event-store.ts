/**
 * What happened on this host and, on managers, in the swarm, for seven days: one JSON document a line, in files of a few
 * megabytes named by when they begin. Written a moment later and together; what a kill cuts off is one line.
 */
import { appendFile, mkdir, readdir, readFile, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../base/time/clock.ts";
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { EngineEvent, Events } from "./types.ts";
import type { StoredEvent, EventQuery } from "./inspect/types.ts";

const DAYS = 7;
const DAY_MS = 86_400_000;
const FILE_BYTES = 4 << 20;
const FILES = 16;
const GATHER_MS = 1_000;
/** Events that wait to be written; a disk that is stuck takes no more memory than this. */
const MAX_WAITING = 20_000;
export const MAX_EVENTS_RETURNED = 1_000;

const states = new Set(["running", "complete", "failed", "rejected", "shutdown", "orphaned"]);
const containers = new Set(["start", "die", "oom", "destroy"]);

/** Tasks pass a dozen states a second, and containers of tasks say the same again. */
export function isPersisted({ type, action, attributes }: EngineEvent): boolean {
  if (type === "task") return states.has(attributes["state.new"] ?? "");
  if (type === "container") return containers.has(action) && !attributes["com.docker.swarm.task.id"];
  if (action === "connect" || action === "disconnect") return false;
  return (
    ["service", "node", "network", "secret", "config", "volume", "daemon"].includes(type) &&
    action !== "mount" &&
    action !== "unmount"
  );
}

export class EventStore implements AsyncDisposable {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #stops: (() => void)[];
  #waiting: string[] = [];
  /** When the first of them happened. */
  #since = 0;
  #file = "";
  #bytes = 0;
  #writing: Promise<void> = Promise.resolve();
  #failing = false;

  constructor(dir: string, events: Events, clock: Clock, log: Logger) {
    this.#dir = dir;
    this.#clock = clock;
    this.#log = log;
    const hear = (event: EngineEvent) => {
      if (isPersisted(event)) this.#keep(event);
    };
    this.#stops = [events.stream.on(hear), events.tasks.on(hear)];
  }

  add(event: Omit<StoredEvent, "at">): void {
    this.#keep({ ...event, at: this.#clock.now() });
  }

  #keep({ action, at, attributes, id, type }: StoredEvent): void {
    if (this.#waiting.length >= MAX_WAITING) return;
    if (this.#waiting.length === 0) {
      this.#since = at;
      this.#clock.after(GATHER_MS, () => void this.flush());
    }
    this.#waiting.push(`${JSON.stringify({ at, type, action, id, attributes } satisfies StoredEvent)}\n`);
  }

  /** Newest first. */
  async read({ about, before, limit }: EventQuery): Promise<StoredEvent[]> {
    await this.flush();
    const words = about.toLowerCase().split(/\s+/).filter(Boolean);
    const found: StoredEvent[] = [];
    for (const name of (await this.#files()).reverse()) {
      if (before > 0 && Number.parseInt(name, 10) >= before) continue;
      const text = await readFile(join(this.#dir, name), "utf8").catch(() => "");
      for (const line of text.split("\n").reverse()) {
        const lower = line.toLowerCase();
        if (line === "" || !words.every((word) => lower.includes(word))) continue;
        const event = parse(line);
        if (!event || (before > 0 && event.at >= before)) continue;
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
    const [lines, since] = [this.#waiting, this.#since];
    if (lines.length === 0) return;
    this.#waiting = [];
    const text = lines.join("");
    try {
      if (this.#file === "" || this.#bytes > FILE_BYTES) await this.#begin(since);
      await appendFile(join(this.#dir, this.#file), text, { mode: 0o600 });
      this.#bytes += Buffer.byteLength(text);
      this.#failing = false;
    } catch (error) {
      if (!this.#failing) this.#log.warn("events cannot be kept", { error: messageOf(error) });
      this.#failing = true;
    }
  }

  /** Goes on with the last file, or begins another; old ones go. */
  async #begin(since: number): Promise<void> {
    await mkdir(this.#dir, { recursive: true, mode: 0o700 });
    const now = this.#clock.now();
    const files = await this.#files();
    const last = files.at(-1);
    const size = last ? (await stat(join(this.#dir, last))).size : FILE_BYTES;
    const isOld = last !== undefined && now - Number.parseInt(last, 10) > DAY_MS;
    if (last && size < FILE_BYTES && !isOld) [this.#file, this.#bytes] = [last, size];
    else {
      [this.#file, this.#bytes] = [`${String(Math.floor(since)).padStart(15, "0")}.jsonl`, 0];
      files.push(this.#file);
    }
    // A file holds at most a day: one that began before then has nothing younger.
    const over = files.filter(
      (name, at) => at < files.length - FILES || now - Number.parseInt(name, 10) > (DAYS + 1) * DAY_MS,
    );
    for (const name of over) await rm(join(this.#dir, name), { force: true });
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
  try {
    return JSON.parse(line) as StoredEvent;
  } catch {
    // Cut off by a kill.
    return undefined;
  }
}
