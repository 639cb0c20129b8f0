/** Reads the logs of removed tasks for a subscription. */
import type { LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { RemovedTaskLines, RemovedTaskLogs } from "../../swarm/types.ts";
import { readStoredLog } from "../logs/log.ts";
import { byEnd, inSequences } from "../logs/retention.ts";
import type { LogOptions, RetainedLogIndex, RetainedTask } from "../types.ts";
import { engineLogOptions, logAttrs, logLine } from "./task-io.ts";

type Selected = RetainedTask & { readonly path: string; readonly tail?: number };

/**
 * Selects the last `tail` lines of these logs together. Counted for each task, a crash loop would turn a short tail
 * into thousands of lines.
 */
async function lastLines(logs: readonly Selected[], tail: number, options: LogOptions): Promise<Selected[]> {
  const selected: Selected[] = [];
  let missing = tail;
  for (const log of logs.toSorted(byEnd).reverse()) {
    if (missing <= 0 || options.signal.aborted) break;
    selected.push({ ...log, tail: missing });
    for await (const entries of readStoredLog(log.path, { ...options, tail: missing })) missing -= entries.length;
  }
  return selected;
}

async function* linesOf(sequence: readonly Selected[], options: LogOptions): AsyncIterable<RemovedTaskLines> {
  for (const { path, tail, attributes, serviceId, taskId, slot } of sequence) {
    if (options.signal.aborted) return;
    const attrs = logAttrs(attributes);
    for await (const entries of readStoredLog(path, { ...options, ...(tail !== undefined && { tail }) }))
      yield { serviceId, taskId, slot: BigInt(slot), lines: entries.map((entry) => logLine(entry, attrs)) };
  }
}

export function removedTaskLogs(store: RetainedLogIndex): RemovedTaskLogs {
  return {
    services: () => store.services(),
    removeServices: (serviceIds) => void store.removeServices(serviceIds),
    async read(serviceId: string, requested: LogSubscriptionOptions, signal: AbortSignal) {
      const options = engineLogOptions(requested, signal);
      const logs = store.of(serviceId).filter(({ removedAt }) => removedAt >= (options.since ?? 0));
      const selected = options.tail === undefined ? logs : await lastLines(logs, options.tail, options);
      return inSequences(selected).map((sequence) => linesOf(sequence, options));
    },
  };
}
