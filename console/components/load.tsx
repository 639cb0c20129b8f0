/** What tasks, containers and nodes take at the moment. Read while it is on the screen, by the nodes themselves. */
import type { UsageRow } from "../../src/engine/watch/types.ts";
import { useTopics } from "../subscriptions.ts";
import { bytes } from "../format.ts";

/** A page of a thousand nodes asks the first of them. */
export const MAX_USAGE_TOPICS = 40;

/** By the container's id; nodes by theirs. */
export function useUsage(look: "load" | "usage", nodes: readonly string[]): ReadonlyMap<string, UsageRow> {
  const asked = [...new Set(nodes)].sort().slice(0, MAX_USAGE_TOPICS);
  const tables = useTopics(asked.map((node) => `${look}@${node}` as const));
  return new Map(
    tables.flatMap(({ rows }, at) =>
      [...rows.values()].map((row) => [row.id === "host" ? (asked[at] ?? "") : row.id, row] as const),
    ),
  );
}

const share = (part: number) => `${part < 0.1 ? (100 * part).toFixed(1) : Math.round(100 * part)} %`;

/** Of one processor, as `docker stats` has it. */
export const formatCpu = ({ cpu }: UsageRow): string => share(cpu / 1e9);

export const traffic = ({ received, sent }: Pick<UsageRow, "received" | "sent">): string =>
  `↓ ${bytes(received)}/s ↑ ${bytes(sent)}/s`;

/** In a cell of a list; nothing before the first figures. */
export function Load({ row }: { readonly row: UsageRow | undefined }) {
  if (!row) return null;
  return (
    <>
      <span class="tight">
        {formatCpu(row)} <span class="soft">CPU</span>, {bytes(row.memory)}
      </span>
      {row.received + row.sent > 0 && <span class="why soft tight">{traffic(row)}</span>}
    </>
  );
}
