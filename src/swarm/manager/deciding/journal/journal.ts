/** Writes the swarm's notable changes to the leader's log. Repetitions about one subject are summed up. */
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { type JournalEntry, journalEntries } from "./entries.ts";

const WINDOW_MS = 600_000;
const LINES_PER_WINDOW = 5;

interface Repetitions {
  count: number;
  last: JournalEntry;
  lastAt: number;
  readonly cancel: () => void;
}

export function startJournal(store: ObjectStore, clock: Clock, log: Logger): { close(): void } {
  const windows = new Map<string, Repetitions>();

  function endWindow(key: string): void {
    const window = windows.get(key);
    windows.delete(key);
    window?.cancel();
    if (!window || window.count <= LINES_PER_WINDOW) return;
    const { level, message, fields } = window.last;
    const summary = { times: window.count - LINES_PER_WINDOW, last: new Date(window.lastAt).toISOString() };
    log[level](`repeated earlier: ${message}`, { ...fields, ...summary });
  }

  function record(entry: JournalEntry): void {
    const key = `${entry.message} ${Object.values(entry.fields)[0]}`;
    const { count = 0, cancel = clock.after(WINDOW_MS, () => endWindow(key)) } = windows.get(key) ?? {};
    windows.set(key, { count: count + 1, last: entry, lastAt: clock.now(), cancel });
    if (count < LINES_PER_WINDOW) log[entry.level](entry.message, entry.fields);
  }

  const stopWatching = store.onCommit((changes) => {
    for (const change of changes) for (const entry of journalEntries(change, store.view)) record(entry);
  });
  return {
    close() {
      stopWatching();
      for (const key of windows.keys()) endWindow(key);
    },
  };
}
