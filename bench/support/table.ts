/**
 * Updates the tables in docs/benchmarks.md for `bench/run.ts`. Each table lies between two HTML comments and has one
 * row per result. Goals are only printed.
 */

export interface Figure {
  /** By default, the table is named after the benchmark. */
  readonly table?: string;
  readonly name: string;
  readonly unit: string;
  readonly ours: readonly number[];
  readonly theirs: readonly number[];
  /** The target for the ratio, such as "≤ 0.5". */
  readonly goal?: string;
}

const HEAD = "| | Skein | Docker | ratio |\n|---|---|---|---|";

export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? Number.NaN;
}

const rounded = (value: number, like: number): string =>
  value.toLocaleString("en", { maximumFractionDigits: like < 10 ? 2 : like < 100 ? 1 : 0 });

function cell(values: readonly number[], unit: string): string {
  if (values.length === 0) return "";
  const middle = median(values);
  const [low, high] = [Math.min(...values), Math.max(...values)].map((value) => rounded(value, middle));
  return `${rounded(middle, middle)}${unit && ` ${unit}`}${low === high ? "" : ` [${low}–${high}]`}`;
}

const ratioOf = ({ ours, theirs }: Figure): string =>
  median(theirs) > 0 ? (median(ours) / median(theirs)).toFixed(2) : "";

/** Formats the ratio, and the goal if it was missed. */
export function verdictOf(figure: Figure): string {
  const { goal } = figure;
  const ratio = ratioOf(figure);
  if (!ratio || !goal) return ratio && `× ${ratio}`;
  const limit = Number(goal.slice(1));
  const isReached = goal.startsWith("≤") ? Number(ratio) <= limit : Number(ratio) >= limit;
  return isReached ? `× ${ratio}` : `× ${ratio}, missed ${goal}`;
}

/** A row as the page shows it. */
export interface Row {
  readonly name: string;
  readonly ours: string;
  readonly theirs: string;
  readonly ratio: string;
}

export const tableOf = (rows: readonly Row[]): string =>
  [HEAD, ...rows.map(({ name, ours, theirs, ratio }) => `| ${name} | ${ours} | ${theirs} | ${ratio} |`)].join("\n");

export const tableNames = (page: string): string[] => page.match(/(?<=<!-- bench )\S+/g) ?? [];

function splitAt(page: string, table: string): { before: string; block: string; after: string } {
  const [begin, end] = [`<!-- bench ${table} -->\n`, `<!-- end of bench ${table} -->`];
  const [from, to] = [page.indexOf(begin), page.indexOf(end)];
  if (from < 0 || to < from) throw new Error(`the page has no place for the figures of ${table}: ${begin.trim()}`);
  return { before: page.slice(0, from) + begin, block: page.slice(from + begin.length, to), after: page.slice(to) };
}

export function withBlock(page: string, table: string, text: string): string {
  const { before, after } = splitAt(page, table);
  return `${before}${text}\n${after}`;
}

export function rowsOf(page: string, table: string): Row[] {
  const lines = splitAt(page, table).block.match(/^\|.*/gm) ?? [];
  return lines.slice(2).map((line) => {
    const [, name = "", ours = "", theirs = "", ratio = ""] = line.split("|").map((text) => text.trim());
    return { name, ours, theirs, ratio };
  });
}

/** When, and at which commits, a table's rows were measured. */
export const originsOf = (page: string, table: string): string[] =>
  /^Measured (.*)\.$/m.exec(splitAt(page, table).block)?.[1]?.split("; ") ?? [];

export const captionOf = (origins: readonly string[]): string => `Measured ${[...new Set(origins)].join("; ")}.`;

/** Replaces the rows that the table lists; an empty table gets them all. While it has older rows, its caption keeps their origin. */
export function withFigures(page: string, table: string, figures: readonly Figure[], origin: string): string {
  const old = rowsOf(page, table);
  const listed = old.length > 0 ? old : figures.map(({ name }) => ({ name, ours: "", theirs: "", ratio: "" }));
  const rows = listed.map((row) => {
    const figure = figures.find(({ name }) => name === row.name);
    if (!figure) return row;
    const { name, unit, ours, theirs } = figure;
    return { name, ours: cell(ours, unit), theirs: cell(theirs, unit), ratio: ratioOf(figure) };
  });
  const unchanged = rows.filter((row) => old.includes(row)).length;
  if (unchanged === rows.length) return page;
  const origins = unchanged > 0 ? [...originsOf(page, table), origin] : [origin];
  return withBlock(page, table, `${tableOf(rows)}\n\n${captionOf(origins)}`);
}
