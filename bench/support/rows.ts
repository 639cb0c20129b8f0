/** Prints comparisons: both medians, their ratio, and the spread of the samples. */
import { appendFileSync } from "node:fs";
import { performance } from "node:perf_hooks";
import { type Figure, median, verdictOf } from "./table.ts";

export { median };

export async function timed(job: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await job();
  return performance.now() - start;
}

function shown(values: readonly number[]): string {
  const digits = median(values) < 10 ? 2 : 0;
  const [low, mid, high] = [Math.min(...values), median(values), Math.max(...values)];
  return `${mid.toFixed(digits).padStart(8)} [${low.toFixed(digits)}–${high.toFixed(digits)}]`.padEnd(26);
}

/** Prints one row: Skein, Docker if measured, and their ratio. `goal` is the target for the ratio, such as "≤ 0.5". */
export function row(
  name: string,
  unit: string,
  ours: readonly number[],
  theirs: readonly number[] = [],
  goal?: string,
): void {
  report({ name, unit, ours, theirs, ...(goal !== undefined && { goal }) });
}

export function report(figure: Figure): void {
  const { table, unit, ours, theirs } = figure;
  const name = table ? `${table}: ${figure.name}` : figure.name;
  const ratio = verdictOf(figure);
  const other = theirs.length > 0 ? shown(theirs) : "".padEnd(26);
  // For `bench/run.ts`, which writes the tables of the docs.
  if (process.env.SKEIN_BENCH_FIGURES) appendFileSync(process.env.SKEIN_BENCH_FIGURES, `${JSON.stringify(figure)}\n`);
  console.log(`${name.padEnd(44)} ${unit.padEnd(5)} skein ${shown(ours)} docker ${other} ${ratio}`);
}

type Job = (turn: number) => Promise<number>;

/** Runs the jobs round-robin, so that other load affects all equally. Returns the samples of each. */
export async function inTurns<const Jobs extends readonly Job[]>(
  times: number,
  ...jobs: Jobs
): Promise<{ [K in keyof Jobs]: number[] }> {
  const out = jobs.map((): number[] => []);
  for (let turn = 0; turn < times; turn++) {
    for (const [index, job] of jobs.entries()) out[index]?.push(await job(turn));
  }
  return out as { [K in keyof Jobs]: number[] };
}
