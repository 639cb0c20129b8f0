/** Many tasks on few pixels, or in few words. Pure. */
import { count, list } from "./format.ts";

/** Where things of one size are: from one to the next, and how much of that is free. Pixels. */
export interface Grid {
  readonly columns: number;
  readonly width: number;
  readonly height: number;
  readonly gap: number;
}

export interface Layout extends Grid {
  /** From one dot to the next. */
  readonly dot: number;
  readonly perRow: number;
  /** Free on each side. */
  readonly pad: number;
  /** What the name takes; 0 where there is no room for it. */
  readonly head: number;
}

const sizes = [
  { dot: 12, head: 22, least: 180, pad: 8, gap: 10 },
  { dot: 10, head: 20, least: 120, pad: 6, gap: 8 },
  { dot: 7, head: 0, least: 0, pad: 4, gap: 5 },
  { dot: 5, head: 0, least: 0, pad: 3, gap: 4 },
  { dot: 4, head: 0, least: 0, pad: 2, gap: 3 },
  { dot: 3, head: 0, least: 0, pad: 2, gap: 2 },
];
const MAX_HEIGHT = 440;
/** Dots of one tile; more are only said. */
export const MAX_DOTS = 256;
/** Services that are named in one line. */
const FEW = 5;

/** Grows by steps: not each new task moves all tiles. */
const roomFor = (most: number) => Math.min(MAX_DOTS, Math.ceil(2 ** (Math.ceil(2 * Math.log2(Math.max(4, most))) / 2)));

export function layoutFor(width: number, places: number, most: number): Layout {
  const room = roomFor(most);
  const layouts = sizes.map(({ dot, gap, head, least, pad }): Layout => {
    const perRow = Math.max(Math.floor((least - 2 * pad) / dot), Math.ceil(Math.sqrt(room)));
    const tile = Math.max(least, perRow * dot + 2 * pad) + gap;
    const columns = Math.max(1, Math.floor((width + gap) / tile));
    const height = head + Math.ceil(room / perRow) * dot + 2 * pad + gap;
    return { columns, width: tile, height, gap, dot, perRow, head, pad };
  });
  const fits = ({ columns, height }: Layout) => Math.ceil(places / columns) * height <= MAX_HEIGHT;
  return layouts.find(fits) ?? (layouts.at(-1) as Layout);
}

/** The numbers of services, each with how often it is there: "4 web, api and 3 others". */
export function describeTasks(services: readonly number[], nameOf: (service: number) => string): string {
  const groups = [...Map.groupBy(services, (service) => service)].sort(([, a], [, b]) => b.length - a.length);
  const rest = groups.slice(FEW).reduce((sum, [, all]) => sum + all.length, 0);
  const few = groups.slice(0, FEW).map(([service, all]) => (all.length > 1 ? `${all.length} ` : "") + nameOf(service));
  return list([...few, ...(rest > 0 ? [count(rest, "other")] : [])]);
}
