/** Formats events for display. Pure. */
import type { StoredEvent } from "../src/engine/inspect/types.ts";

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

/** Returns the object's name without the task ID. */
export const nameOf = ({ attributes, id }: StoredEvent) => (attributes.name || id).replace(/\.[a-z0-9]{25}$/, "");
