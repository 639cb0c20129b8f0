/** `docker events`: a bounded history and a live stream of what happened on this host. */
import { AsyncQueue, Emitter } from "../base/async.ts";
import type { Clock } from "../base/time/clock.ts";
import { invalid } from "../base/errors.ts";
import { familiar, splitReference } from "../base/image-reference.ts";
import { exact, labels, prefix } from "./filters.ts";
import { parseTimestamp } from "./time.ts";
import type { EngineEvent, Events, Filters, Json } from "./types.ts";

/** As many as dockerd keeps. */
const HISTORY = 256;
/** What a reader may be behind before it is cut off. */
const READER_LIMIT = 10_000;

export function createEvents(clock: Clock): Events {
  const history: EngineEvent[] = [];
  /** Those of tasks are kept apart: a service that is scaled would push all others out, and wake everybody who listens. */
  const taskHistory: EngineEvent[] = [];
  const taskStream = new Emitter<EngineEvent>();
  const stream = new Emitter<EngineEvent>();
  return {
    stream,
    tasks: taskStream,
    emit(event) {
      const full: EngineEvent = { scope: "local", ...event, at: clock.now() };
      const kept = full.type === "task" ? taskHistory : history;
      kept.push(full);
      if (kept.length > HISTORY) kept.shift();
      (full.type === "task" ? taskStream : stream).emit(full);
    },
    watch({ since, until, filters, signal }) {
      // Refused before the answer begins.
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
    const both = asksForTasks(filters);
    const all = both ? [...history, ...taskHistory].sort((a, b) => a.at - b.at) : history;
    const past = from === undefined && to === undefined ? [] : all.filter((event) => event.at >= (from ?? 0));
    const hear = (event: EngineEvent) => {
      if (matchesEvent(event, filters)) queue.push(event);
    };
    const stops = [stream.on(hear), ...(both ? [taskStream.on(hear)] : [])];
    const end = () => queue.end();
    const cancelTimer = to === undefined ? () => {} : clock.after(Math.max(0, to - clock.now()), end);
    signal.addEventListener("abort", end, { once: true });
    if (signal.aborted || (to !== undefined && to <= clock.now())) queue.end();
    try {
      for (const event of past) {
        if ((to === undefined || event.at <= to) && matchesEvent(event, filters)) yield eventDocument(event);
      }
      for await (const event of queue) yield eventDocument(event);
    } finally {
      for (const stop of stops) stop();
      cancelTimer();
      signal.removeEventListener("abort", end);
    }
  }
}

/** That something was pruned, and how many bytes it was. */
export function emitPrune({ events }: { events: Events }, type: EngineEvent["type"], reclaimed: number): void {
  events.emit({ type, action: "prune", id: "", attributes: { reclaimed: String(reclaimed) } });
}

/** Filters that mean whom an event is about: by the beginning of its id or name. */
const kinds = ["container", "network", "volume", "daemon", "plugin", "service", "node", "secret", "config", "task"];

/** Docker's engine tells nothing of tasks, and there are many: they are for those who name them. */
const asksForTasks = (filters: Filters): boolean =>
  filters.has("task") || filters.get("type")?.includes("task") === true;

export function matchesEvent(event: EngineEvent, filters: Filters): boolean {
  const { id, type, action, attributes, scope } = event;
  const image = attributes[type === "image" ? "name" : "image"] ?? "";
  return (
    exact(filters, "event", action, action.split(":")[0] ?? "") &&
    exact(filters, "type", type) &&
    exact(filters, "scope", scope) &&
    // An image is meant whole, or without its tag.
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
