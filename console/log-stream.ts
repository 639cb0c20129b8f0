/** Follows logs through restarts of the engine and losses of the connection. */
import type { LogDocument, LogRow } from "../src/diagnostics/inspect/types.ts";
import { add, MAX_LINES, resumption } from "./log-buffer.ts";
import { openChannel } from "./subscriptions.ts";

const RETRY_MS = 2_000;
let opened = 0;

export type LogCut = "" | "tail" | "buffer";

/**
 * Adds the lines that `request` selects to `buffer`, until the returned function is called. `onChange` receives the
 * number of new lines, the current warnings, and whether earlier lines are missing: beyond a task's `tail`, or beyond
 * the buffer. Lines after `until` are left out.
 */
export function followLogs(
  { until, ...request }: Readonly<Record<string, unknown> & { tail: string; until: number }>,
  buffer: LogRow[],
  onChange: (added: number, notes: readonly string[], cut: LogCut) => void,
): () => void {
  let resumed = resumption(buffer);
  /** By their node, whose latest note replaces its earlier one, or else by their text. */
  const notes = new Map<string, string>();
  const noteTexts = () => [...new Set(notes.values())];
  let cut: LogCut = "";
  const linesByTask = new Map<string, number>();
  let timer: ReturnType<typeof setTimeout> | undefined;
  const schedule = (action: () => void) => {
    clearTimeout(timer);
    timer = setTimeout(action, RETRY_MS);
  };
  const channel = openChannel(
    `logs-${++opened}`,
    () => {
      resumed = resumption(buffer);
      notes.clear();
      // Removes the previous attempt's warnings if this one lasts, even without lines.
      schedule(() => onChange(0, noteTexts(), cut));
      const { since } = resumed;
      return { open: "logs", ...request, ...(since && { since: String(since), tail: String(MAX_LINES) }) };
    },
    ({ end, lost, lines = [] }) => {
      const rows = lines as readonly LogDocument[];
      const fresh = rows.filter((row) => "line" in row).filter((row) => row.time <= until && resumed.isNew(row));
      for (const { service, node, task, isRemoved } of cut ? [] : fresh) {
        // A service's removed tasks on one node share a tail.
        const key = isRemoved ? `${service}@${node}` : task;
        linesByTask.set(key, (linesByTask.get(key) ?? 0) + 1);
        if (linesByTask.get(key) === Number(request.tail)) cut = "tail";
      }
      if (add(buffer, fresh) > 0) cut = "buffer";
      for (const row of rows) {
        if ("line" in row) continue;
        const text = "warning" in row ? row.warning : row.note;
        notes.set(row.nodeId ?? text, text);
      }
      if (end) notes.set(end, end);
      // A stream also ends normally when the engine shuts down, or when a container stops that may start again.
      if (lost || end === "") schedule(channel.reopen);
      onChange(fresh.length, noteTexts(), cut);
    },
  );
  return () => {
    clearTimeout(timer);
    channel.close();
  };
}
