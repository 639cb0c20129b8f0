/** Formats events for display. Pure. */
import type { StoredEvent } from "../src/engine/event-types.ts";

/** This many consecutive events of one task are collapsed into the newest. */
const FOLDED = 4;

/** Groups repeated events, such as those of a crash-looping task, so that they do not push all others off the page. */
export function folded(events: readonly StoredEvent[]): readonly (readonly StoredEvent[])[] {
  const groups: StoredEvent[][] = [];
  for (const event of events) {
    const last = groups.at(-1);
    if (event.type === "task" && last?.[0] && nameOf(last[0]) === nameOf(event)) last.push(event);
    else groups.push([event]);
  }
  return groups.flatMap((group) => (group.length < FOLDED ? group.map((event) => [event]) : [group]));
}

/** Returns the object's name without the task ID, and with long IDs abbreviated as `docker` does. */
export const nameOf = ({ attributes, id }: StoredEvent) =>
  (attributes.name || id).replace(/\.[a-z0-9]{25}$/, "").replace(/\b([0-9a-f]{12})[0-9a-f]{52}$/, "$1");

/** A node is created before it reports its host name, so its first events take the name from a later one. */
export function withNames(events: readonly StoredEvent[]): StoredEvent[] {
  const names = new Map<string, string>();
  return events.map((event) => {
    if (event.type !== "node") return event;
    const name = event.attributes.name || (names.get(event.id) ?? "");
    names.set(event.id, name);
    return { ...event, attributes: { ...event.attributes, name } };
  });
}

/** An engine event and the audit event of the same action are at most this far apart. */
const SAME_ACTION_MS = 5_000;

/** Keeps one event of each burst about an object, and prefers one that names the user, or else the creation. Newest first. */
export function recentChanges(events: readonly StoredEvent[]): StoredEvent[] {
  const changes: StoredEvent[] = [];
  for (const event of withNames(events)) {
    const at = changes.findIndex(
      (known) => known.type === event.type && known.id === event.id && known.at - event.at < SAME_ACTION_MS,
    );
    const hasUser = Boolean(changes[at]?.attributes.by);
    if (at < 0 || (hasUser && event.attributes.by)) changes.push(event);
    else if (!hasUser && (event.attributes.by || (event.action === "create" && changes[at]?.action === "update")))
      changes[at] = event;
  }
  return changes;
}
