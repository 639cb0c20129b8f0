/** The route that searches the engine's event history. Events are redacted for users who are not admins. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { anything, dict, list, num, str, struct } from "../base/go-json.ts";
import { changeOf, mayBeWording } from "./event-text.ts";
import { redactEvent, replacerFor } from "./redact.ts";
import { hasRole } from "./roles.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const DEFAULT_LIMIT = 200;
/** The most events that the engine returns at a time. */
const ENGINE_LIMIT = 1_000;

const eventShape = struct({ at: num, type: str, action: str, id: str, attributes: dict(str) });

/** What a search matches: the event's values and its description. */
function textOf(event: ReturnType<typeof eventShape>): string {
  const { type, action, id, attributes } = event;
  const origin = attributes.by ? "by from" : type === "task" && attributes.node ? "on" : "";
  return [type, action, id, ...Object.values(attributes), changeOf(event), origin].join(" ").toLowerCase();
}

/** Returns the newest `limit` events that have every word of `about`. */
export const storedEventsRoute = (target: EngineAddress): ConsoleRoute =>
  consoleRoute("viewer", "GET", "/api/events", async ({ query, signal, user }) => {
    const limit = Number(query.get("limit")) || DEFAULT_LIMIT;
    const terms = (query.get("about") ?? "").toLowerCase().split(/\s+/).filter(Boolean);
    // The engine preselects by the stored JSON, in which quotes are escaped. It also searches the values that are hidden
    // from this user, who could guess them letter by letter, so the text that the user sees decides.
    const stored = terms.filter((term) => !mayBeWording(term)).map((term) => JSON.stringify(term).slice(1, -1));
    const pageSize = terms.length === 0 && limit <= DEFAULT_LIMIT ? DEFAULT_LIMIT : ENGINE_LIMIT;
    const selection = new URLSearchParams({ about: stored.join(" "), limit: String(pageSize) });
    for (const type of query.getAll("exclude")) selection.append("exclude", type);
    const replacer = replacerFor(user);
    const isMatch = (event: unknown) => {
      const text = textOf(eventShape(JSON.parse(JSON.stringify(event, replacer)), ""));
      return terms.every((term) => text.includes(term));
    };
    const millisecondOf = (event: unknown) => Math.floor(eventShape(event, "").at);
    const found: unknown[] = [];
    for (;;) {
      const page = list(anything)(await call(target, { path: `/skein/v1/events?${selection}`, signal }), "");
      const visible = page.map((event) => (hasRole(user, "admin") ? event : redactEvent(event))).filter(isMatch);
      if (page.length < pageSize || found.length + visible.length >= limit)
        return pageJson([...found, ...visible].slice(0, limit));
      // The page may end among the events of one millisecond. The next page has all of them, unless they fill a page.
      const last = millisecondOf(page.at(-1));
      const before = millisecondOf(page[0]) > last ? last + 1 : last;
      found.push(...visible.filter((event) => millisecondOf(event) >= before));
      selection.set("before", String(before));
    }
  });
