/** Summarizes the plan of a change as text. Pure. */
import type { PlanView } from "../src/diagnostics/inspect/types.ts";
import { count, list } from "./format.ts";

const verbs = [
  ["starts", "starts", "start"],
  ["stops", "stops", "stop"],
  ["is replaced", "is replaced", "are replaced"],
  ["moves", "moves", "move"],
] as const;

const sumOf = (counts: PlanView["counts"]) => Object.values(counts).reduce((sum, n) => sum + n, 0);
const sentence = (n: number, one: string, many: string) => (n <= 0 ? "" : n === 1 ? `One ${one}.` : `${n} ${many}.`);

export function planSentence(plan: PlanView): string {
  const { counts, down = {}, leaveVolumes = 0, nowhere, parallelism, startFirst, stay, waiting = [] } = plan;
  const countOf = (what: string) => (counts[what] ?? 0) - (down[what] ?? 0);
  const parts = verbs.flatMap(([what, one, many]) => {
    const n = countOf(what);
    return n > 0 ? [`${count(n, "task")} ${n === 1 ? one : many}`] : [];
  });
  const [replaced, stopped] = [countOf("is replaced"), sumOf(down)];
  const pace = parallelism === 0 ? "all at once" : parallelism === 1 ? "one by one" : `${parallelism} at a time`;
  const order = replaced > 0 && startFirst ? ", each new one before the old one stops" : "";
  const changes = [
    stopped > 0 && `${count(stopped, "task stops and stays", "tasks stop and stay")} down.`,
    waiting.length > 0 && `The update waits for the data of ${count(waiting.length, "task")}.`,
    parts.length > 0 && `${list(parts)}${replaced > 1 ? `, ${pace}` : ""}${order}.`,
  ].filter(Boolean);
  return [
    changes.join(" ") || "No task changes.",
    sentence(stay - waiting.length, "is unchanged", "are unchanged"),
    sentence(nowhere - stopped, "cannot be scheduled", "cannot be scheduled"),
    sentence(leaveVolumes, "starts without its local data", "start without their local data"),
  ]
    .filter(Boolean)
    .join(" ");
}

/** Whether applying the plan causes an outage, or puts data at risk. */
export const isHarmful = ({ down, leaveVolumes, leftData, unpins }: PlanView): boolean =>
  Boolean(down || leaveVolumes || leftData || unpins);

export const PLAN_CHANGED = "The swarm has changed since the preview, so nothing was applied. Review the new plan.";
