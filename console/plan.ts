/** Summarizes the plan of a change as text. Pure. */
import type { PlanView } from "../src/diagnostics/inspect/types.ts";
import { count, list } from "./format.ts";

const verbs = [
  ["starts", "starts", "start"],
  ["stops", "stops", "stop"],
  ["is replaced", "is replaced", "are replaced"],
  ["moves", "moves", "move"],
] as const;

export function planSentence({ counts, leaveVolumes = 0, nowhere, parallelism, startFirst, stay }: PlanView): string {
  const parts = verbs.flatMap(([what, one, many]) => {
    const n = counts[what] ?? 0;
    return n > 0 ? [`${count(n, "task")} ${n === 1 ? one : many}`] : [];
  });
  const rest = stay === 0 ? "" : stay === 1 ? " One is unchanged." : ` ${stay} are unchanged.`;
  if (parts.length === 0) return `No task changes.${rest}`;
  const replaced = counts["is replaced"] ?? 0;
  const pace = parallelism === 0 ? "all at once" : parallelism === 1 ? "one by one" : `${parallelism} at a time`;
  const order = replaced > 0 && startFirst ? ", each new one before the old one stops" : "";
  const lost = nowhere === 0 ? "" : nowhere === 1 ? " One cannot be scheduled." : ` ${nowhere} cannot be scheduled.`;
  const left = leaveVolumes === 1 ? " One leaves its data behind." : ` ${leaveVolumes} leave their data behind.`;
  return `${list(parts)}${replaced > 1 ? `, ${pace}` : ""}${order}.${rest}${lost}${leaveVolumes > 0 ? left : ""}`;
}
