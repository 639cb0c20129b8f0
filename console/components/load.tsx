/** Shows the current resource usage of tasks, containers and nodes. Nodes sample it only while it is displayed. */
import type { UsageRow } from "../../src/diagnostics/watch/types.ts";
import { useTopics } from "../subscriptions.ts";
import { bytes } from "../format.ts";

/** The maximum number of nodes that a page queries for usage. */
export const MAX_USAGE_TOPICS = 40;

/** Returns usage keyed by container ID, and by node ID for the nodes themselves. */
export function useUsage(topic: "load" | "usage", nodes: readonly string[]): ReadonlyMap<string, UsageRow> {
  const queried = [...new Set(nodes)].sort().slice(0, MAX_USAGE_TOPICS);
  const tables = useTopics(queried.map((node) => `${topic}@${node}` as const));
  return new Map(
    tables.flatMap(({ rows }, at) =>
      [...rows.values()].map((row) => [row.id === "host" ? (queried[at] ?? "") : row.id, row] as const),
    ),
  );
}

const share = (part: number) => `${part < 0.1 ? (100 * part).toFixed(1) : Math.round(100 * part)} %`;

/** Formats CPU usage as a percentage of one CPU, like `docker stats`. */
export const formatCpu = ({ cpu }: UsageRow): string => share(cpu / 1e9);

export const traffic = ({ received, sent }: Pick<UsageRow, "received" | "sent">): string =>
  `↓ ${bytes(received)}/s ↑ ${bytes(sent)}/s`;

/** Shows usage in a table cell; empty until the first sample arrives. */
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
