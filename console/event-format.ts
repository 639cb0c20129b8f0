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

const pastTense = new Map(
  Object.entries({
    create: "created",
    update: "updated",
    remove: "removed",
    destroy: "removed",
    deploy: "deployed",
    rebalance: "rebalanced",
    move: "move started",
    "cancel-move": "move cancelled",
    restart: "restarted",
    rollback: "rolled back",
    start: "started",
    die: "exited",
    show: "shown",
    rotate: "rotated",
    prune: "pruned",
    reload: "reloaded",
    oom: "ran out of memory",
    drift: "repaired after an outside change",
    path: "path MTU changed",
    "remove-old-copy": "old copy deleted",
    "restore-old-copy": "restore of an old copy started",
    volume_replaced: "volumes restored",
    move_stopping: "stopping for its move",
    move_committed: "volumes moved",
    pin: "pinned to its volumes",
    unpin: "no longer pinned to its volumes",
    run_skipped: "skipped a scheduled run",
    volume_left: "left a volume behind",
    volume_users_stopping: "stopping for a job that uses its volumes",
  }),
);

/** Describes an event by its pairs of `.old` and `.new` attributes, or else by its action. */
export function changeOf({ action, attributes }: StoredEvent): string {
  const changes = Object.entries(attributes).flatMap(([key, value]) => {
    const [what, which] = key.split(/\.(new|old)$/);
    if (which !== "new") return [];
    if (what === "updatestate") {
      return [
        value.startsWith("rollback") ? value.replace("_", " ") : `update ${value === "updating" ? "started" : value}`,
      ];
    }
    const before = attributes[`${what}.old`];
    const name = what === "state" ? "" : `${what} `;
    return [before === undefined ? name + value : `${name}${before} → ${value}`];
  });
  return changes.join(", ") || (pastTense.get(action) ?? action.replaceAll("_", " "));
}
