/** The summary of docs/benchmarks.md, derived from the tables below it. It always includes the worst ratio. */
import { captionOf, originsOf, type Row, rowsOf, tableNames, tableOf, withBlock } from "./table.ts";

/** Less is better in each. */
const headlines = [
  ["applications", "all nine cases", "Applications: time without service"],
  ["failed-requests", "all nine cases", "Applications: failed requests"],
  ["fetch-first", "one replica: time without service", "Release of one replica: downtime"],
  ["fetch-first", "three replicas: time until all are updated", "Release of three replicas: duration"],
  ["tasks", "30 tasks on an overlay, create → all Running", "Starting 30 tasks"],
  ["engine", "docker run --rm --network bridge true", "docker run --rm"],
  ["deploy", "unchanged deploy of 60 services", "Unchanged deploy of 60 services"],
  ["overlay", "resident memory of an idle worker", "Memory of an idle worker"],
  ["idle", "worker of three hosts", "CPU use of an idle worker"],
  ["idle", "manager of three hosts", "CPU use of an idle manager"],
] as const;

export interface Summary {
  readonly rows: readonly Row[];
  readonly caption: string;
}

const withoutRange = (cell: string): string => cell.replace(/ \[.*/, "");

export function summaryOf(page: string): Summary {
  const all = tableNames(page)
    .filter((table) => table !== "summary")
    .flatMap((table) => rowsOf(page, table).map((row) => ({ table, row, label: `${table}: ${row.name}` })));
  const chosen = headlines.map(([table, name, label]): (typeof all)[number] => {
    const found = all.find((one) => one.table === table && one.row.name === name);
    if (!found) throw new Error(`the table ${table} has no row "${name}"`);
    return { ...found, label };
  });
  // For a rate, more is better.
  const costs = all.filter(({ row }) => !/\/m?s\b/.test(row.ours));
  const worst = costs.reduce((one, other) => (Number(other.row.ratio) > Number(one.row.ratio) ? other : one));
  if (!chosen.some(({ row }) => row === worst.row)) chosen.push(worst);
  const measured = chosen.filter(({ row }) => row.ratio !== "");
  return {
    rows: measured.map(({ row, label }) => ({
      ...row,
      name: label,
      ours: withoutRange(row.ours),
      theirs: withoutRange(row.theirs),
    })),
    caption: captionOf(measured.flatMap(({ table }) => originsOf(page, table))),
  };
}

export function withSummary(page: string): string {
  const { rows, caption } = summaryOf(page);
  return withBlock(page, "summary", `${tableOf(rows)}\n\n${caption}`);
}
