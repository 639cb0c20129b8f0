/** Lays out and summarizes large numbers of tasks. Pure. */
import { count, list } from "./format.ts";

/** A grid of equal cells, in pixels. `width` and `height` include the `gap`. */
export interface Grid {
  readonly columns: number;
  readonly width: number;
  readonly height: number;
  readonly gap: number;
}

export interface Layout extends Grid {
  /** The distance between dots. */
  readonly dot: number;
  readonly perRow: number;
  /** The padding on each side. */
  readonly pad: number;
  /** The height of the name; 0 if it does not fit. */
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
/** The maximum number of dots in a tile. Further tasks appear only in its description. */
export const MAX_DOTS = 256;
/** The maximum number of services named on one line. */
const MAX_NAMED_SERVICES = 5;

/** Rounds a tile's capacity up in steps, so that not every new task changes the layout. */
const capacityFor = (most: number) =>
  Math.min(MAX_DOTS, Math.ceil(2 ** (Math.ceil(2 * Math.log2(Math.max(4, most))) / 2)));

export function layoutFor(width: number, places: number, most: number): Layout {
  const capacity = capacityFor(most);
  const layouts = sizes.map(({ dot, gap, head, least, pad }): Layout => {
    const perRow = Math.max(Math.floor((least - 2 * pad) / dot), Math.ceil(Math.sqrt(capacity)));
    const tile = Math.max(least, perRow * dot + 2 * pad) + gap;
    const columns = Math.max(1, Math.floor((width + gap) / tile));
    const height = head + Math.ceil(capacity / perRow) * dot + 2 * pad + gap;
    return { columns, width: tile, height, gap, dot, perRow, head, pad };
  });
  const fits = ({ columns, height }: Layout) => Math.ceil(places / columns) * height <= MAX_HEIGHT;
  return layouts.find(fits) ?? (layouts.at(-1) as Layout);
}

/** Summarizes tasks, given as service numbers, by service: "4 web, api and 3 others". */
export function describeTasks(services: readonly number[], nameOf: (service: number) => string): string {
  const groups = [...Map.groupBy(services, (service) => service)].sort(([, a], [, b]) => b.length - a.length);
  const rest = groups.slice(MAX_NAMED_SERVICES).reduce((sum, [, all]) => sum + all.length, 0);
  const few = groups
    .slice(0, MAX_NAMED_SERVICES)
    .map(([service, all]) => (all.length > 1 ? `${all.length} ` : "") + nameOf(service));
  return list([...few, ...(rest > 0 ? [count(rest, "other")] : [])]);
}
