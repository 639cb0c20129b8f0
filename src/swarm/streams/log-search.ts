/** A case-insensitive substring filter for log lines. It runs on the nodes, so that other lines are never sent. */
import { lineSearch } from "../../base/log-text.ts";

const decoder = new TextDecoder();

export function searchOf(search: string): (line: Uint8Array) => boolean {
  if (search === "") return () => true;
  const isMatch = lineSearch(search);
  return (line) => isMatch(decoder.decode(line));
}
