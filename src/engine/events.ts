/** `docker events`: a bounded history and a live stream of this host's events. */
import { AsyncQueue, Emitter } from "../base/async.ts";
import type { Clock } from "../base/time/clock.ts";
import { invalid } from "../base/errors.ts";
import { familiar, splitReference } from "../base/image-reference.ts";
import { exact, labels, prefix } from "./filters.ts";
import { parseTimestamp } from "./time.ts";
import type { EngineEvent, Events, Filters, Json } from "./types.ts";

/** The same history size as in dockerd. */
const HISTORY = 256;
/** A reader that falls this many events behind is disconnected. */
const READER_LIMIT = 10_000;

export function createEvents(clock: Clock): Events {
  const history: EngineEvent[] = [];
  /** Task events are separate: scaling a service would otherwise evict all other events and wake every listener. */
  const taskHistory: EngineEvent[] = [];
  const taskStream = new Emitter<EngineEvent>();
  const stream = new Emitter<EngineEvent>();
  let watchers = 0;
  return {
    stream,
    tasks: taskStream,
    watchers: () => watchers,
    emit(event) {
      const full: EngineEvent = { scope: "local", ...event, at: clock.now() };
      const buffer = full.type === "task" ? taskHistory : history;
      buffer.push(full);
      if (buffer.length > HISTORY) buffer.shift();
      (full.type === "task" ? taskStream : stream).emit(full);
    },
    watch({ since, until, filters, signal }) {
      // Validate before the response begins.
      const from = since ? parseTimestamp(since, clock.now()) : undefined;
      const to = until ? parseTimestamp(until, clock.now()) : undefined;
      if (from !== undefined && to !== undefined && from > to) {
        throw invalid(`\`since\` time (${since}) cannot be after \`until\` time (${until})`);
      }
      return follow(from, to, filters, signal);
    },
  };

  async function* follow(
    from: number | undefined,
    to: number | undefined,
    filters: Filters,
    signal: AbortSignal,
  ): AsyncGenerator<Json> {
    const queue = new AsyncQueue<EngineEvent>(READER_LIMIT);
    const both = includesTasks(filters);
    const all = both ? [...history, ...taskHistory].sort((a, b) => a.at - b.at) : history;
    const past = from === undefined && to === undefined ? [] : all.filter((event) => event.at >= (from ?? 0));
    const onEvent = (event: EngineEvent) => {
      if (matchesEvent(event, filters)) queue.push(event);
    };
    const stops = [stream.on(onEvent), ...(both ? [taskStream.on(onEvent)] : [])];
    const end = () => queue.end();
    const cancelTimer = to === undefined ? () => {} : clock.after(Math.max(0, to - clock.now()), end);
    signal.addEventListener("abort", end, { once: true });
    if (signal.aborted || (to !== undefined && to <= clock.now())) queue.end();
    watchers++;
    try {
      for (const event of past) {
        if ((to === undefined || event.at <= to) && matchesEvent(event, filters)) yield eventDocument(event);
      }
      for await (const event of queue) yield eventDocument(event);
    } finally {
      watchers--;
      for (const stop of stops) stop();
      cancelTimer();
      signal.removeEventListener("abort", end);
    }
  }
}

/** Emits a prune event with the number of bytes reclaimed. */
export function emitPrune({ events }: { events: Events }, type: EngineEvent["type"], reclaimed: number): void {
  events.emit({ type, action: "prune", id: "", attributes: { reclaimed: String(reclaimed) } });
}

/** Filters that select an event's subject by a prefix of its id or name. */
const kinds = ["container", "network", "volume", "daemon", "plugin", "service", "node", "secret", "config", "task"];

/** Task events are opt-in, because Docker has none and they are numerous. */
const includesTasks = (filters: Filters): boolean =>
  filters.has("task") || filters.get("type")?.includes("task") === true;

export function matchesEvent(event: EngineEvent, filters: Filters): boolean {
  const { id, type, action, attributes, scope } = event;
  const image = attributes[type === "image" ? "name" : "image"] ?? "";
  return (
    exact(filters, "event", action, action.split(":")[0] ?? "") &&
    exact(filters, "type", type) &&
    exact(filters, "scope", scope) &&
    // An image filter matches with or without the tag.
    exact(filters, "image", id, image, repositoryOf(id), repositoryOf(image)) &&
    labels(filters, attributes) &&
    kinds.every((kind) => prefix(filters, kind, id, attributes.name ?? ""))
  );
}

function repositoryOf(name: string): string {
  try {
    return familiar(splitReference(name).repository);
  } catch {
    return name;
  }
}

function eventDocument(event: EngineEvent): Json {
  const legacy =
    event.type === "container" || event.type === "image"
      ? {
          status: event.action,
          id: event.id,
          ...(event.attributes.image !== undefined && { from: event.attributes.image }),
        }
      : {};
  return {
    ...legacy,
    Type: event.type,
    Action: event.action,
    Actor: { ID: event.id, Attributes: event.attributes },
    scope: event.scope,
    time: Math.floor(event.at / 1000),
    timeNano: Math.round(event.at * 1e6),
  };
}
