/** The text of a log line as a terminal shows it, which is what a search matches. Pure. */

// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern must match ESC
export const withoutColours = (line: string): string => line.replace(/\u001b\[[\d;:?]*[A-Za-z]/g, "");

/** Returns a case-insensitive substring filter. */
export function lineSearch(search: string): (line: string) => boolean {
  const needle = search.toLowerCase();
  return (line) => needle === "" || withoutColours(line).toLowerCase().includes(needle);
}

/** Names the task that wrote a log line, as `docker service logs` does. A global service's task has no slot. */
export const logOrigin = ({ service, slot, task }: { service: string; slot: number; task: string }): string =>
  [service, slot || "", task.slice(0, 12)].filter(Boolean).join(".");
