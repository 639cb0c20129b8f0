/** Finds the services of a project that share storage. */
import type { DraftMount, StackDraft } from "./draft.ts";

/** Groups the members that have a source in common, directly or through others. */
export function groupsBySource<T>(members: readonly T[], sourcesOf: (member: T) => readonly string[]): T[][] {
  const remaining = new Map(members.map((member) => [member, sourcesOf(member)]));
  const groups: T[][] = [];
  for (const first of remaining.keys()) {
    const group = new Set([first]);
    for (const member of group) {
      const sources = remaining.get(member) ?? [];
      remaining.delete(member);
      for (const [candidate, theirs] of remaining)
        if (theirs.some((name) => sources.includes(name))) group.add(candidate);
    }
    groups.push([...group]);
  }
  return groups;
}

/** The name of a volume, or the path of a bind mount. It is empty for an anonymous volume. */
export function mountedSource({ type, source }: DraftMount, { objects }: StackDraft): string {
  const name = type === "volume" ? objects.volumes[source]?.name : source;
  return typeof name === "string" ? name : "";
}
