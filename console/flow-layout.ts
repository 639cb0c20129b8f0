/**
 * Lays out the service graph in columns, callers to the left of their callees. An edge that skips a column gets a slot
 * of its own there, so it never runs behind a box. Pure.
 */
import { type Flow, type FlowParty, isRefusal, partyName, portName } from "../src/base/policy/flows.ts";

export const BOX_WIDTH = 164;
const COLUMN_GAP = 170;
/** The straight end of an edge, which carries its label. */
const LABEL_RUN = 92;
const LINE_HEIGHT = 17;
const ROW_GAP = 20;
const MARGIN = 12;
/** More would be unreadable. Refused flows are drawn first, then the busiest. */
const MAX_EDGES = 60;

export type FlowTone = "passed" | "audited" | "refused";

export const toneOf = (flow: Flow): FlowTone =>
  flow.verdict === "audited" ? "audited" : isRefusal(flow) ? "refused" : "passed";

interface Link {
  readonly from: FlowParty;
  readonly to: FlowParty;
  readonly tone: FlowTone;
  readonly ports: string[];
  count: number;
}

export interface GraphEdge extends Link {
  /** An SVG path that ends at the callee. */
  readonly path: string;
  readonly label: { readonly x: number; readonly y: number; readonly anchor: "start" | "end" };
}

export interface GraphBox {
  readonly party: FlowParty;
  readonly x: number;
  readonly y: number;
  readonly height: number;
  /** The tones of the flows between its own replicas. */
  readonly loops: readonly FlowTone[];
}

/** A box, or the passage of an edge through a column. */
interface Slot {
  readonly party?: FlowParty;
  column: number;
  y: number;
  readonly left: Segment[];
  readonly right: Segment[];
}

interface Segment {
  readonly left: Slot;
  readonly right: Slot;
}

function linksOf(flows: readonly Flow[]): Link[] {
  const links = new Map<string, Link>();
  for (const flow of flows.toSorted((a, b) => a.port - b.port)) {
    const [{ caller: from, callee: to }, tone] = [flow, toneOf(flow)];
    const key = `${partyName(from)} ${partyName(to)} ${tone}`;
    const link = links.get(key) ?? { from, to, tone, ports: [], count: 0 };
    links.set(key, link);
    const port = portName(flow).replace("/tcp", "");
    if (!link.ports.includes(port)) link.ports.push(port);
    link.count += flow.count;
  }
  // By name, so that the picture stays still while the counts change.
  return [...links].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, link]) => link);
}

const heightOf = ({ party, left, right }: Slot): number =>
  party ? Math.max(2, left.length, right.length) * LINE_HEIGHT : 0;
const xOf = ({ column }: Slot): number => MARGIN + column * (BOX_WIDTH + COLUMN_GAP);
const middleOf = (slot: Slot): number => slot.y + heightOf(slot) / 2;

/** Puts each callee right of its caller, unless that would close a cycle. Earlier pairs win. */
function assignColumns(pairs: readonly (readonly [Slot, Slot])[]): void {
  const next = new Map<Slot, Slot[]>();
  const reaches = (from: Slot, to: Slot, seen = new Set<Slot>()): boolean =>
    from === to || (!seen.has(from) && (next.get(from) ?? []).some((one) => reaches(one, to, seen.add(from))));
  const push = (slot: Slot, column: number) => {
    if (slot.column >= column) return;
    slot.column = column;
    for (const one of next.get(slot) ?? []) push(one, column + 1);
  };
  for (const [from, to] of pairs) {
    if (reaches(to, from)) continue;
    next.set(from, [...(next.get(from) ?? []), to]);
    push(to, from.column + 1);
  }
}

/** Orders each column by the mean position of its neighbours, which avoids most crossings. Returns the height. */
function assignRows(columns: readonly Slot[][]): number {
  const sizeOf = (column: readonly Slot[]) => column.reduce((sum, slot) => sum + heightOf(slot) + ROW_GAP, -ROW_GAP);
  const height = Math.max(0, ...columns.map(sizeOf));
  for (const side of ["left", "right", "left"] as const) {
    for (const column of side === "left" ? columns : columns.toReversed()) {
      const mean = (slot: Slot) =>
        slot[side].reduce((sum, segment) => sum + middleOf(segment[side]), 0) / slot[side].length || middleOf(slot);
      const wanted = new Map(column.map((slot) => [slot, mean(slot)]));
      column.sort((a, b) => (wanted.get(a) ?? 0) - (wanted.get(b) ?? 0));
      let y = MARGIN + (height - sizeOf(column)) / 2;
      for (const slot of column) {
        slot.y = y;
        y += heightOf(slot) + ROW_GAP;
      }
    }
  }
  return height + 2 * MARGIN;
}

/** Where a segment touches its slot on one side. */
function endOf(segment: Segment, side: "left" | "right"): { x: number; y: number } {
  const [slot, other] = [segment[side], side === "left" ? ("right" as const) : ("left" as const)];
  const sharing = slot[other].toSorted((a, b) => middleOf(a[other]) - middleOf(b[other]));
  const y = middleOf(slot) + (sharing.indexOf(segment) - (sharing.length - 1) / 2) * LINE_HEIGHT;
  return { x: xOf(slot) + (side === "left" ? BOX_WIDTH : 0), y };
}

function edgeOf(link: Link, segments: readonly Segment[], isBackwards: boolean): GraphEdge {
  const [start, end] = isBackwards ? (["right", "left"] as const) : (["left", "right"] as const);
  const sign = isBackwards ? -1 : 1;
  const ends = (isBackwards ? segments.toReversed() : segments).map(
    (one) => [endOf(one, start), endOf(one, end)] as const,
  );
  const parts = ends.map(([from, to], index) => {
    const x = to.x - (index === ends.length - 1 ? sign * LABEL_RUN : 0);
    const half = (from.x + x) / 2;
    return `${index === 0 ? "M" : "L"}${from.x} ${from.y}C${half} ${from.y} ${half} ${to.y} ${x} ${to.y}H${to.x}`;
  });
  const { x = 0, y = 0 } = ends.at(-1)?.[1] ?? {};
  return {
    ...link,
    path: parts.join(""),
    label: { x: x - sign * 12, y: y - 4, anchor: isBackwards ? "start" : "end" },
  };
}

export function layOutFlows(flows: readonly Flow[]) {
  const all = linksOf(flows);
  const urgency = ({ tone }: Link) => Number(tone !== "passed");
  const drawn = new Set(all.toSorted((a, b) => urgency(b) - urgency(a) || b.count - a.count).slice(0, MAX_EDGES));
  // What passes decides the columns.
  const links = all.filter((link) => drawn.has(link)).sort((a, b) => urgency(a) - urgency(b));
  const named = new Map<string, Slot>();
  const slotOf = (party: FlowParty): Slot => {
    const slot = named.get(partyName(party)) ?? { party, column: 0, y: 0, left: [], right: [] };
    named.set(partyName(party), slot);
    return slot;
  };
  assignColumns(links.map(({ from, to }) => [slotOf(from), slotOf(to)]));
  const slots = [...named.values()];
  const routes = links.flatMap((link) => {
    const [from, to] = [slotOf(link.from), slotOf(link.to)];
    if (from === to) return [];
    const isBackwards = from.column > to.column;
    let [left, last] = isBackwards ? [to, from] : [from, to];
    const segments: Segment[] = [];
    while (left !== last) {
      const column = left.column + 1;
      const right: Slot = column === last.column ? last : { column, y: 0, left: [], right: [] };
      if (right !== last) slots.push(right);
      const segment = { left, right };
      for (const list of [segments, left.right, right.left]) list.push(segment);
      left = right;
    }
    return { link, segments, isBackwards };
  });
  const count = Math.max(-1, ...slots.map(({ column }) => column)) + 1;
  const height = assignRows(Array.from({ length: count }, (_, at) => slots.filter(({ column }) => column === at)));
  const boxes = slots.flatMap((slot): GraphBox[] => {
    const loops = links.filter(({ from, to }) => slotOf(from) === slot && slotOf(to) === slot).map(({ tone }) => tone);
    return slot.party ? [{ party: slot.party, x: xOf(slot), y: slot.y, height: heightOf(slot), loops }] : [];
  });
  return {
    width: 2 * MARGIN + count * (BOX_WIDTH + COLUMN_GAP) - COLUMN_GAP,
    height,
    boxes,
    edges: routes.map(({ link, segments, isBackwards }) => edgeOf(link, segments, isBackwards)),
    omitted: all.length - links.length,
  };
}
