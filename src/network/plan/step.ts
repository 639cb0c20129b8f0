/**
 * The step from a table that is loaded to the one that should be: what is new comes, what is gone goes, and all else stays where it
 * is. A table is not replaced for that. Between the hooks of the old one and those of the new one the kernel switches from one
 * to the other, and a packet that is on its way right then meets neither: a new connection to a published port is refused, and
 * a filter lets by what it should drop.
 */
import { commonStart, sameList } from "../../base/list.ts";
import type { Deal } from "../../kernel/types.ts";
import { type PlannedTable, type TablePart, type TableStep, tableId, textOf } from "./table.ts";

/** Many containers have the same tables: worked out once for all. */
const known = new WeakMap<PlannedTable, WeakMap<PlannedTable, { readonly step: TableStep | undefined }>>();

/** Undefined where something would have to change that cannot: the type of a set, the hook of a chain. */
export function stepBetween(from: PlannedTable, to: PlannedTable): TableStep | undefined {
  const steps = known.get(from) ?? new WeakMap();
  known.set(from, steps);
  const found = steps.get(to) ?? { step: work(from, to) };
  steps.set(to, found);
  return found.step;
}

/** Chains have their names to themselves; so do counters. */
const placeOf = ({ kind, name }: TablePart): string => `${kind === "map" ? "set" : kind} ${name}`;

interface Changed {
  readonly was: TablePart;
  readonly part: TablePart;
}

function work(from: PlannedTable, to: PlannedTable): TableStep | undefined {
  const gone = new Map(from.parts.map((part) => [placeOf(part), part]));
  const added: TablePart[] = [];
  const changed: Changed[] = [];
  for (const part of to.parts) {
    const place = placeOf(part);
    const was = gone.get(place);
    gone.delete(place);
    if (!was) added.push(part);
    else if (was.kind !== part.kind || !sameList(was.head, part.head)) return undefined;
    else if (was !== part && !sameList(was.members, part.members)) changed.push({ was, part });
  }
  if (added.length === 0 && gone.size === 0) {
    const deals = changed.flatMap((one) => dealOf(to, one) ?? []);
    // A chain and its map are one.
    if (deals.length > 0 && deals.length === changed.length)
      return [...new Map(deals.map((deal) => [deal.chain, deal])).values()];
  }
  return scriptOf(tableId(to), added, changed, [...gone.values()]);
}

function dealOf({ family, name }: PlannedTable, { was, part: { name: chain, deals } }: Changed): Deal | undefined {
  if (!deals || (family !== "ip" && family !== "ip6")) return undefined;
  return { family: family === "ip" ? 4 : 6, table: name, chain, addresses: deals, before: was.deals ?? [] };
}

/** What something else leads to comes before it, and goes after it. */
function scriptOf(
  id: string,
  added: readonly TablePart[],
  changed: readonly Changed[],
  gone: readonly TablePart[],
): string {
  const isChain = ({ kind }: TablePart) => kind === "chain";
  const lists = changed.flatMap(({ was, part }) =>
    isChain(part) ? [] : { at: `${id} ${part.name}`, ...difference(was.members, part.members) },
  );
  const chains = changed.filter(({ part }) => isChain(part)).map(rulesBetween);
  const elements = (verb: string, at: string, some: readonly string[]) =>
    some.length > 0 ? [`${verb} element ${at} { ${some.join(", ")} }`] : [];
  const lines = [
    ...lists.flatMap(({ at, gone }) => elements("delete", at, gone.map(keyOf))),
    ...(added.length > 0 ? [`table ${id} {\n${added.map(textOf).join("\n")}\n}`] : []),
    ...chains.flatMap(({ name, isNew }) => (isNew ? [`flush chain ${id} ${name}`] : [])),
    ...gone.filter(isChain).map(({ name }) => `flush chain ${id} ${name}`),
    ...chains.flatMap(({ name, rules }) => rules.map((rule) => `add rule ${id} ${name} ${rule}`)),
    ...lists.flatMap(({ at, added }) => elements("add", at, added)),
    ...gone.filter((part) => !isChain(part)).map(({ kind, name }) => `delete ${kind} ${id} ${name}`),
    ...gone.filter(isChain).map(({ name }) => `delete chain ${id} ${name}`),
  ];
  return lines.map((line) => `${line}\n`).join("");
}

/** The rules that are written; all of them where the chain begins anew. */
function rulesBetween({ was, part }: Changed): { name: string; isNew: boolean; rules: readonly string[] } {
  const { name, members } = part;
  if (part.isUnordered) {
    const { added, gone } = difference(was.members, members);
    if (gone.length === 0) return { name, isNew: false, rules: added };
  }
  return { name, isNew: true, rules: members };
}

/** A map's element goes by its key. */
const keyOf = (element: string): string => element.split(" : ", 1)[0] ?? "";

function difference(from: readonly string[], to: readonly string[]): { added: string[]; gone: string[] } {
  const same = commonStart(from, to);
  const had = new Set(from.slice(same));
  const added = to.slice(same).filter((one) => !had.delete(one));
  return { added, gone: [...had] };
}
