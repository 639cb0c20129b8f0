/**
 * The routes for monitoring: stored events, usage history and `GET /skein/v1/watch?topic=summary,services`. A watch
 * streams the current rows of each topic and then their changes, one JSON document per line.
 */
import { invalid } from "../base/errors.ts";
import { dict, str, struct } from "../base/go-json.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";
import type { WatchLine, WatchRows } from "../diagnostics/watch/types.ts";
import { MAX_EVENTS_RETURNED } from "../engine/store/events.ts";
import type { Engine } from "../engine/types.ts";
import { empty, json, jsonStream } from "./http/reply.ts";
import { type ApiRoute, remoteRoute, route } from "./http/router.ts";

const eventBody = struct({ type: str, action: str, id: str, attributes: dict(str) });
/** Stored events are meant to be read by people, so their size is limited. */
const MAX_EVENT = 4_096;

export function watchRoutes({ history }: Engine, { usageHistory, watch }: Diagnostics): ApiRoute[] {
  return [
    // The stored events of the last seven days, newest first.
    route("GET", "/skein/v1/events", async ({ query }) => {
      const before = query.int("before") ?? 0;
      const limit = query.int("limit") ?? 200;
      if (limit < 1 || limit > MAX_EVENTS_RETURNED) throw invalid(`limit must be between 1 and ${MAX_EVENTS_RETURNED}`);
      return json(await history.read({ about: query.string("about"), before, limit, exclude: query.all("exclude") }));
    }),
    // Stores an event, such as who requested a change.
    route("POST", "/skein/v1/events", async (request) => {
      const event = await request.json(eventBody, { required: true });
      if (event.type === "" || event.action === "") throw invalid("event type and action are required");
      if (JSON.stringify(event).length > MAX_EVENT) throw invalid(`event is longer than ${MAX_EVENT} characters`);
      history.add(event);
      return empty(201);
    }),
    // The host's CPU and memory usage over the last hour.
    remoteRoute("GET", "/skein/v1/usage", () => json(usageHistory.read())),
    // Streams the table of each `topic`, and then its changes.
    remoteRoute("GET", "/skein/v1/watch", ({ query, signal }) => {
      const given = query.all("topic");
      const topics = given.flatMap((list) => list.split(",")).filter((topic) => topic !== "");
      return jsonStream(watch.open(topics, signal) as AsyncIterable<TopicLine>);
    }),
  ];
}

type TopicLine = WatchLine<WatchRows[keyof WatchRows]>;
