/** The Events page: the stored events, newest first. */
import { useEffect, useState } from "preact/hooks";
import type { StoredEvent } from "../../src/engine/event-types.ts";
import { useApi } from "../api.ts";
import { Reason } from "../components/common.tsx";
import { changeOf } from "../../src/console-server/event-text.ts";
import { folded, nameOf, withNames } from "../event-format.ts";
import { choose, nodeAt, serviceAt, stackAt, useLocation } from "../router.ts";
import { count } from "../format.ts";

const PAGE = 200;
const TYPING_MS = 250;
const REFRESH_MS = 2_000;
/** A search, or a long list, may read the whole history. */
const SLOW_REFRESH_MS = 10_000;

export const addressOf = ({ action, attributes, id, type }: StoredEvent): string | undefined => {
  if (action === "remove") return undefined;
  if (type === "service") return serviceAt(attributes.name || id);
  if (type === "task") return serviceAt(attributes.service ?? "");
  if (type === "stack") return stackAt(id);
  return type === "node" ? nodeAt(id) : undefined;
};

export const isBad = ({ attributes }: StoredEvent) =>
  ["failed", "rejected", "orphaned", "down", "paused", "rollback_paused"].includes(
    attributes["state.new"] ?? attributes["updatestate.new"] ?? "",
  );

export function EventsPage() {
  const about = useLocation().query.get("q") ?? "";
  const [wanted, setWanted] = useState({ about, limit: PAGE });
  useEffect(() => {
    if (about === wanted.about) return;
    const timer = setTimeout(() => setWanted({ about, limit: PAGE }), TYPING_MS);
    return () => clearTimeout(timer);
  }, [about]);
  const { limit } = wanted;
  const {
    value: events,
    error,
    isCurrent,
  } = useApi<readonly StoredEvent[]>(
    `/api/events?${new URLSearchParams({ about: wanted.about, limit: String(limit) })}`,
    0,
    about === "" && limit <= 5 * PAGE ? REFRESH_MS : SLOW_REFRESH_MS,
  );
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
          ([event, ...more]) =>
            event && (
              <Line
                key={`${event.at}/${event.id}/${changeOf(event)}/${event.attributes.by}`}
                event={event}
                more={more}
              />
            ),
        )}
      </ol>
      {isCurrent && events?.length === limit && (
        <button type="button" onClick={() => setWanted({ ...wanted, limit: limit + PAGE })}>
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
