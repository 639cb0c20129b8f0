/** The route that searches the engine's event history. Events are redacted for users who are not admins. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { anything, list } from "../base/go-json.ts";
import { valueAt } from "./edit.ts";
import { redactEvent, replacerFor } from "./redact.ts";
import { hasRole } from "./roles.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

/** The number of events in a full response of the engine. */
const PAGE_SIZE = 200;

export const storedEventsRoute = (target: EngineAddress): ConsoleRoute =>
  consoleRoute("viewer", "GET", "/api/events", async ({ query, signal, user }) => {
    const about = query.get("about") ?? "";
    const selection = new URLSearchParams({ about, before: query.get("before") ?? "0" });
    for (const type of query.getAll("exclude")) selection.append("exclude", type);
    const readPage = () => call(target, { path: `/skein/v1/events?${selection}`, signal });
    if (hasRole(user, "admin")) return pageJson(await readPage());

    // The engine also searches the values that are hidden from this user, who could guess them letter by letter from
    // the results. So the search is repeated on the redacted events.
    const terms = about.toLowerCase().split(/\s+/);
    const matchesVisibly = (event: unknown) => {
      const text = JSON.stringify(event, replacerFor(user)).toLowerCase();
      return terms.every((term) => text.includes(term));
    };
    const found: unknown[] = [];
    for (;;) {
      const page = list(anything)(await readPage(), "");
      found.push(...page.map(redactEvent).filter(matchesVisibly));
      if (page.length < PAGE_SIZE || found.length >= PAGE_SIZE) return pageJson(found.slice(0, PAGE_SIZE));
      selection.set("before", String(Math.floor(Number(valueAt(page.at(-1), ["at"])))));
    }
  });
