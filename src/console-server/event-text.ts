/** The wording of events, which the page shows and the server searches. Pure. */

export interface DescribedEvent {
  readonly action: string;
  readonly attributes: Readonly<Record<string, string>>;
}

const pastTense = new Map(
  Object.entries({
    create: "created",
    update: "updated",
    remove: "removed",
    destroy: "removed",
    deploy: "deployed",
    "deploy-failed": "deploy failed",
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
export function changeOf({ action, attributes }: DescribedEvent): string {
  const changes = Object.entries(attributes).flatMap(([key, value]) => {
    const [what, which] = key.split(/\.(new|old)$/);
    if (which !== "new") return [];
    if (what === "updatestate") {
      // Earlier versions stored this when a new update cleared the state of the last one.
      if (value === "unknown") return [];
      return [
        value.startsWith("rollback") ? value.replace("_", " ") : `update ${value === "updating" ? "started" : value}`,
      ];
    }
    const before = attributes[`${what}.old`];
    const name = what === "state" ? "" : `${what} `;
    return [before === undefined ? name + value : `${name}${before} → ${value}`];
  });
  if (attributes.changed) changes.unshift(`changed ${attributes.changed}`);
  return changes.join(", ") || (pastTense.get(action) ?? action.replaceAll("_", " "));
}

const wording = [...pastTense.values(), "update started changed by from on →"].join(" ").toLowerCase();

/** Whether a search term may occur in an event's description without occurring in the stored event. */
export const mayBeWording = (term: string): boolean => wording.includes(term);
