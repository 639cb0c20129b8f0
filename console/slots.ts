/** Arranges a service's tasks as the rows of its page. Pure. */
import type { ServiceRow, TaskRow } from "../src/diagnostics/rows/types.ts";

export interface SlotRow {
  /** The slot, or the node in global mode. */
  readonly key: string;
  /** The slot's current task, or else its most recent one. */
  readonly task: TaskRow;
  /** The task is about to take the place of the one in the previous row. */
  readonly isReplacement: boolean;
  readonly past: readonly TaskRow[];
}

export const hasFailed = ({ state }: TaskRow): boolean => ["failed", "rejected", "orphaned"].includes(state);
export const hasEnded = (task: TaskRow): boolean => hasFailed(task) || ["complete", "shutdown"].includes(task.state);
const isDesired = ({ desired }: TaskRow) => desired === "running" || desired === "ready" || desired === "complete";

/** Every task that should run and has not ended gets a row. The others are the history of their slot's first row. */
export function slotRows(tasks: readonly TaskRow[], mode?: ServiceRow["mode"]): SlotRow[] {
  // A job's slots count from 0.
  const places = Map.groupBy(tasks, ({ slot, node }) => (slot > 0 || mode === "replicated job" ? String(slot) : node));
  return [...places]
    .flatMap(([key, all]) => {
      const sorted = all.toSorted((a, b) => (b.run ?? 0) - (a.run ?? 0) || b.created - a.created);
      const live = sorted.filter((one) => isDesired(one) && !hasEnded(one)).reverse();
      const latest = sorted.filter(({ run }) => run === sorted[0]?.run);
      const shown = live.length > 0 ? live : [...latest.filter(isDesired), ...latest].slice(0, 1);
      const past = sorted.filter((one) => !shown.includes(one));
      return shown.map((task, at) => ({ key, task, isReplacement: at > 0, past: at > 0 ? [] : past }));
    })
    .sort((a, b) => (a.key === b.key ? 0 : a.task.slot - b.task.slot || (a.task.nodeName < b.task.nodeName ? -1 : 1)));
}
