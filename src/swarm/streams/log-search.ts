/** A case-insensitive substring filter for log lines. It runs on the nodes, so that other lines are never sent. */
const decoder = new TextDecoder();

export function searchOf(search: string): (line: Uint8Array) => boolean {
  if (search === "") return () => true;
  const needle = search.toLowerCase();
  return (line) => decoder.decode(line).toLowerCase().includes(needle);
}
