/** Explains which resources the best of the rejected nodes lacks, and how much of each. This module is pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { formatSize } from "../../../../base/size.ts";
import type { NodeInfo } from "./nodes.ts";

interface Shortage {
  readonly requested: bigint;
  readonly free: bigint;
  readonly name: string;
  readonly format: (amount: bigint) => string;
}

const formatCpus = (nanoCpus: bigint): string => String(Number(nanoCpus) / 1e9);

function shortagesOn(info: NodeInfo, task: Task): Shortage[] {
  const wanted = task.spec?.resources?.reservations;
  const has = info.node.description?.resources;
  if (!wanted || !has) return [];
  const all: Shortage[] = [
    { name: "memory", requested: wanted.memoryBytes, free: has.memoryBytes - info.memoryBytes, format: formatSize },
    { name: "CPU", requested: wanted.nanoCpus, free: has.nanoCpus - info.nanoCpus, format: formatCpus },
    ...info.genericSupply(task).map((supply) => ({ ...supply, format: String })),
  ];
  return all
    .map((shortage) => ({ ...shortage, free: shortage.free > 0n ? shortage.free : 0n }))
    .filter((shortage) => shortage.requested > shortage.free);
}

/** The details are appended to Docker's message, so that programs that match that message still work. */
const SEPARATOR = "; closest is ";

/** Returns the text to append to the scheduler's error, or "" if no node reports its resources. */
export function explainShortage(task: Task, rejected: readonly NodeInfo[]): string {
  let best: { name: string; shortages: Shortage[]; missing: number } | undefined;
  for (const info of rejected) {
    const shortages = shortagesOn(info, task);
    const missing = shortages.reduce((sum, { requested, free }) => sum + 1 - Number(free) / Number(requested), 0);
    const name = info.node.description?.hostname || info.node.id;
    const isBetter = !best || missing < best.missing || (missing === best.missing && name < best.name);
    if (shortages.length > 0 && isBetter) best = { name, shortages, missing };
  }
  if (!best) return "";
  const parts = best.shortages.map(
    ({ name, requested, free, format }) =>
      `${name} short by ${format(requested - free)} (${format(requested)} requested, ${format(free)} unreserved)`,
  );
  return `${SEPARATOR}${best.name}: ${parts.join(", ")}`;
}
