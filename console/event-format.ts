/** Events as people read them. Pure. */
import type { StoredEvent } from "../src/engine/inspect/types.ts";

/** So many changes of one task after each other are told by the newest of them. */
const FOLDED = 4;

/** What comes again and again, such as a task that crashes, is one entry: it would push all else off the page. Pure. */
export function folded(events: readonly StoredEvent[]): readonly (readonly StoredEvent[])[] {
  const groups: StoredEvent[][] = [];
  for (const event of events) {
    const last = groups.at(-1);
    if (event.type === "task" && last?.[0] && nameOf(last[0]) === nameOf(event)) last.push(event);
    else groups.push([event]);
  }
  return groups.flatMap((group) => (group.length < FOLDED ? group.map((event) => [event]) : [group]));
}

/** Without the ids that tell nobody anything. */
export const nameOf = ({ attributes, id }: StoredEvent) => (attributes.name || id).replace(/\.[a-z0-9]{25}$/, "");
