/**
 * Updates the tables in docs/benchmarks.md for `bench/run.ts`. Each table lies between two HTML comments and has one
 * row per result. Goals are only printed.
 */

export interface Figure {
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
  return `${rounded(middle, middle)} ${unit}${low === high ? "" : ` [${low}–${high}]`}`;
}

/** Formats the goal and marks it if it was missed. */
function judged(goal: string, ratio: number): string {
  const limit = Number(goal.slice(1));
  const reached = goal.startsWith("≤") ? ratio <= limit : ratio >= limit;
  return reached ? goal : `${goal}, missed`;
}

const ratioOf = ({ ours, theirs }: Figure): string =>
  theirs.length > 0 ? (median(ours) / median(theirs)).toFixed(2) : "";

function cellsOf(figure: Figure): string[] {
  const { name, unit, ours, theirs, goal = "" } = figure;
  const ratio = ratioOf(figure);
  return [name, cell(ours, unit), cell(theirs, unit), ratio, goal && ratio ? judged(goal, Number(ratio)) : goal];
}

const written = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;
export const line = (figure: Figure): string => written(cellsOf(figure));

/** Returns the page with these results in their group's table, replacing rows of the same name and appending the others. */
export function withFigures(page: string, group: string, figures: readonly Figure[]): string {
  const [begin, end] = [`<!-- bench ${group} -->\n`, `<!-- end of bench ${group} -->`];
  const [from, to] = [page.indexOf(begin), page.indexOf(end)];
  if (from < 0 || to < from) throw new Error(`the page has no place for the figures of ${group}: ${begin.trim()}`);
  const rows = page
    .slice(from + begin.length, to)
    .split("\n")
    .filter(Boolean)
    .slice(2);
  const table = new Map(rows.map((row) => [row.split("|")[1]?.trim(), row]));
  for (const figure of figures) table.set(figure.name, written(cellsOf(figure).slice(0, -1)));
  return `${page.slice(0, from)}${begin}${[HEAD, ...table.values()].join("\n")}\n${page.slice(to)}`;
}
