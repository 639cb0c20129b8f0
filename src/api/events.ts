/** `GET /events`, in the format that the client accepts. */
import type { Engine } from "../engine/types.ts";
import { jsonStream, type Reply } from "./http/reply.ts";
import type { ApiRequest } from "./http/request.ts";
import { eventSince152 } from "./removed-fields.ts";

const streamTypes = ["application/jsonl", "application/x-ndjson", "application/json-seq"];

/** Returns the stream type with the highest quality in an `Accept` header. Wildcards are ignored. */
function acceptedType(header = ""): string | undefined {
  const offers = header.split(",").map((offer) => {
    const [type = "", ...parameters] = offer.split(";").map((part) => part.trim().toLowerCase());
    return { type, quality: Number(parameters.find((part) => part.startsWith("q="))?.slice(2) ?? 1) };
  });
  const usable = offers.filter(({ type, quality }) => streamTypes.includes(type) && quality > 0);
  return usable.sort((a, b) => b.quality - a.quality)[0]?.type;
}

async function* withoutLegacyFields(events: AsyncIterable<unknown>): AsyncIterable<unknown> {
  for await (const event of events) yield eventSince152(event);
}

export function eventsReply(engine: Engine, request: ApiRequest): Reply {
  const { query, signal, headers } = request;
  const events = engine.events.watch({
    ...(query.has("since") && { since: query.string("since") }),
    ...(query.has("until") && { until: query.string("until") }),
    filters: query.filters(),
    signal,
  });
  const isNew = request.optsInto("1.52");
  const contentType = acceptedType(headers.accept) ?? (isNew ? "application/jsonl" : "application/json");
  return jsonStream(isNew ? withoutLegacyFields(events) : events, { contentType });
}
