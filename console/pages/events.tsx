/** The Events page: the stored events, newest first. */
import { useEffect, useState } from "preact/hooks";
import type { StoredEvent } from "../../src/engine/event-types.ts";
import { apiRequest } from "../api.ts";
import { Reason } from "../components/common.tsx";
import { changeOf, folded, nameOf, withNames } from "../event-format.ts";
import { useTopic } from "../subscriptions.ts";
import { choose, nodeAt, serviceAt, stackAt, useLocation } from "../router.ts";
import { count } from "../format.ts";

const PAGE = 200;
const WAIT_MS = 250;

export const addressOf = ({ action, attributes, id, type }: StoredEvent): string | undefined => {
  if (action === "remove") return undefined;
  if (type === "service") return serviceAt(attributes.name || id);
  if (type === "task") return serviceAt(attributes.service ?? "");
  if (type === "stack") return stackAt(id);
  return type === "node" ? nodeAt(attributes.name || id) : undefined;
};

export const isBad = ({ attributes }: StoredEvent) =>
  ["failed", "rejected", "orphaned", "down", "paused", "rollback_paused"].includes(
    attributes["state.new"] ?? attributes["updatestate.new"] ?? "",
  );

export function EventsPage() {
  const about = useLocation().query.get("q") ?? "";
  const [events, setEvents] = useState<readonly StoredEvent[]>();
  const [error, setError] = useState("");
  // Reload the newest events whenever a service or node changes.
  const services = useTopic("services").rows;
  const nodes = useTopic("nodes").rows;
  const load = async (before: number) => {
    const query = new URLSearchParams({ about, before: String(before) });
    const found = await apiRequest<readonly StoredEvent[]>(`/api/events?${query}`);
    setEvents((known) => (before === 0 ? found : [...(known ?? []), ...found]));
    setError("");
  };
  useEffect(() => {
    const timer = setTimeout(() => void load(0).catch((reason: Error) => setError(reason.message)), WAIT_MS);
    return () => clearTimeout(timer);
  }, [about, services, nodes]);
  const last = events?.at(-1);
  return (
    <>
      <div class="head">
        <h1>Events</h1>
        <span class="soft">last seven days</span>
        <span class="push">
          <input
            class="filter"
            type="search"
            aria-label="Filter"
            placeholder="Name, ID or state"
            value={about}
            onInput={(event) => choose({ q: event.currentTarget.value })}
          />
        </span>
      </div>
      {error && <p class="bad">{error}</p>}
      {events?.length === 0 && <p class="none">{about ? "No event matches the filter." : "No events yet."}</p>}
      <ol class="events">
        {folded(withNames(events ?? [])).map(
          ([event, ...more]) => event && <Line key={event.at + event.id} event={event} more={more} />,
        )}
      </ol>
      {last && (events?.length ?? 0) % PAGE === 0 && (
        <button type="button" onClick={() => void load(last.at).catch((reason: Error) => setError(reason.message))}>
          Load older events
        </button>
      )}
    </>
  );
}

function Line({ event, more }: { readonly event: StoredEvent; readonly more: readonly StoredEvent[] }) {
  const { at, attributes, type } = event;
  const address = addressOf(event);
  const first = more.at(-1);
  return (
    <li>
      <time dateTime={new Date(at).toISOString()}>{new Date(at).toLocaleString()}</time>
      <span>
        <span class="soft">{type}</span> {address ? <a href={address}>{nameOf(event)}</a> : <b>{nameOf(event)}</b>}{" "}
        <span class={isBad(event) ? "bad" : ""}>{changeOf(event)}</span>
        {attributes.by && (
          <>
            {" "}
            by <b>{attributes.by}</b>
            <span class="soft"> from {attributes.from}</span>
          </>
        )}
        {type === "task" && attributes.node && <span class="soft"> on {attributes.node}</span>}
        {attributes.change && <span class="why">{attributes.change}</span>}
        {attributes.error && (
          <span class="why bad">
            <Reason text={attributes.error} />
          </span>
        )}
        {attributes.warning && <span class="why warn">{attributes.warning}</span>}
        {first && (
          <details>
            <summary class="soft">
              and {count(more.length, "earlier change")} since {new Date(first.at).toLocaleTimeString()}
            </summary>
            {more.map((one) => (
              <span key={one.at + one.id} class="why">
                {new Date(one.at).toLocaleTimeString()} {changeOf(one)}
                {one.attributes.error && `: ${one.attributes.error}`}
              </span>
            ))}
          </details>
        )}
      </span>
    </li>
  );
}
