/** The order of findings in `skein status`, `skein doctor` and the console. Pure. */
import type { Finding } from "./types.ts";

/**
 * Lists each cause directly before the findings that follow from it. These groups are sorted by three criteria:
 * - Groups that contain an error come first.
 * - Then larger groups come first, because their cause explains more.
 * - Then faults of the swarm and its hosts precede faults of services, which they may have caused unnoticed.
 */
export function inCauseOrder(findings: readonly Finding[]): Finding[] {
  const ids = new Set(findings.map(({ id }) => id));
  const byCause = Map.groupBy(findings, ({ causedBy = "" }) => (ids.has(causedBy) ? causedBy : ""));
  const hasError = (group: readonly Finding[]) => Number(group.some(({ level }) => level === "bad"));
  const isService = (group: readonly Finding[]) => Number(group[0]?.kind === "service");
  const effects = (cause: string): Finding[] =>
    (byCause.get(cause) ?? [])
      .map(({ causedBy, ...found }) => [cause ? { ...found, causedBy: cause } : found, ...effects(found.id)])
      .sort(
        (first, second) =>
          hasError(second) - hasError(first) || second.length - first.length || isService(first) - isService(second),
      )
      .flat();
  const ordered = effects("");
  // Findings whose causes form a cycle were not reached above. Append them without a cause.
  const listed = new Set(ordered.map(({ id }) => id));
  return [...ordered, ...findings.filter(({ id }) => !listed.has(id)).map(({ causedBy, ...found }) => found)];
}

export const worstLevel = (findings: readonly Finding[]): Finding["level"] | undefined =>
  findings.some(({ level }) => level === "bad") ? "bad" : findings[0]?.level;
