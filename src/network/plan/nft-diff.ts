/**
 * Computes an in-place update from a loaded nftables table to the desired one. Replacing the table is not safe: a
 * packet in flight while the kernel swaps the hooks can miss both the old and the new table. A new connection to a
 * published port would be refused, and a filter would pass what it should drop.
 */
import { commonEnd, commonStart, sameList } from "../../base/collections/list.ts";
import { memoize } from "../../base/collections/memo.ts";
import { formatIp, lastOf, parseCidr, parseIp } from "../../base/net/address.ts";
import type { AddressElement, TableChange } from "../../kernel/types.ts";
import { type PlannedTable, type TablePart, type TableStep, tableId, tableOf, tablePartText } from "./nft-table.ts";

/** Diffs are cached, because many containers have the same tables. */
const known = new WeakMap<PlannedTable, WeakMap<PlannedTable, { readonly step: TableStep | undefined }>>();

/**
 * Returns the update from one table to another, or undefined if an immutable property differs, such as a set's type or
 * a chain's hook.
 */
export function diffNftTables(from: PlannedTable, to: PlannedTable): TableStep | undefined {
  const steps = known.get(from) ?? new WeakMap();
  known.set(from, steps);
  const found = steps.get(to) ?? { step: work(from, to) };
  steps.set(to, found);
  return found.step;
}

/** Returns the table with its address sets and maps emptied. */
export const withoutAddresses = memoize(
  (table: PlannedTable): PlannedTable =>
    tableOf(
      table.family,
      table.name,
      table.parts.map((part) => (part.isOfAddresses ? { ...part, members: [], text: "" } : part)),
    ),
);

/** Identifies a part within its table. Sets and maps share a namespace; chains and counters each have their own. */
const placeOf = ({ kind, name }: TablePart): string => `${kind === "map" ? "set" : kind} ${name}`;

interface Changed {
  readonly was: TablePart;
  readonly part: TablePart;
}

const editOf = ({ was, part }: Changed) => (was.edit && part.edit?.base === was.edit.id ? part.edit : undefined);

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
    else if (editOf({ was, part }) || (was !== part && !sameList(was.members, part.members)))
      changed.push({ was, part });
  }
  const direct =
    added.length === 0 && gone.size === 0 ? (changesOf(to, changed) ?? intervalChangesOf(to, changed)) : undefined;
  return direct ?? scriptOf(tableId(to), added, changed, [...gone.values()]);
}

/** Expresses the changes as direct netlink operations. Returns undefined if they need an nft script. */
function changesOf({ family, name }: PlannedTable, changed: readonly Changed[]): TableChange[] | undefined {
  if ((family !== "ip" && family !== "ip6") || changed.length === 0) return undefined;
  if (!changed.every(({ part }) => part.deals || part.isOfAddresses)) return undefined;
  const place = { family: family === "ip" ? 4 : 6, table: name } as const;
  const changes = changed.map(({ was, part }): [string, TableChange] => {
    if (part.deals) return [part.name, { ...place, chain: part.name, addresses: part.deals, before: was.deals ?? [] }];
    const { added, gone } = difference(was.members, part.members);
    return [placeOf(part), { ...place, set: part.name, gone: gone.map(elementOf), came: added.map(elementOf) }];
  });
  // A DNAT chain and its map are one change.
  return [...new Map(changes).values()];
}

/** The size from which an interval set is changed directly. For a script, libnftables reads all of its intervals. */
const MANY_INTERVALS = 1_000;

/** Like `changesOf`, if only large interval sets of addresses have changed, such as a blocklist. */
function intervalChangesOf({ family, name }: PlannedTable, changed: readonly Changed[]): TableChange[] | undefined {
  const changes: TableChange[] = [];
  for (const { was, part } of changed) {
    const isOfIntervals = /^(type ipv[46]_addr|typeof ip6? [sd]addr),flags interval$/.test(part.head.join());
    if (!isOfIntervals || was.members.length < MANY_INTERVALS) return undefined;
    const elements = difference(was.members, part.members);
    const gone = elements.gone.map(intervalOf).filter((interval) => interval !== undefined);
    const came = elements.added.map(intervalOf).filter((interval) => interval !== undefined);
    if (gone.length + came.length < elements.gone.length + elements.added.length) return undefined;
    if (gone.length + came.length > 0) changes.push({ intervalsOf: { family, name }, set: part.name, gone, came });
  }
  return changes.length > 0 ? changes : undefined;
}

/** Parses an address, a subnet or a range. Returns undefined if it includes the highest address, and so has no end. */
function intervalOf(element: string): [start: string, end: string] | undefined {
  const subnet = element.includes("/") ? parseCidr(element)?.subnet : undefined;
  const [from = "", to = from] = element.split("-");
  const first = subnet ? { family: subnet.family, value: subnet.base } : parseIp(from);
  const last = subnet ? lastOf(subnet) : parseIp(to)?.value;
  if (!first || last === undefined || (last + 1n) >> (first.family === 4 ? 32n : 128n)) return undefined;
  return [formatIp(first), formatIp({ ...first, value: last + 1n })];
}

/** Builds the nft script for a change. It adds referenced objects before their users, and deletes them afterwards. */
function scriptOf(
  id: string,
  added: readonly TablePart[],
  changed: readonly Changed[],
  gone: readonly TablePart[],
): string {
  const isChain = ({ kind }: TablePart) => kind === "chain";
  const lists = changed.flatMap(({ was, part }) =>
    isChain(part)
      ? []
      : { at: `${id} ${part.name}`, ...(editOf({ was, part }) ?? difference(was.members, part.members)) },
  );
  const chains = changed.filter(({ part }) => isChain(part)).map(rulesBetween);
  const elements = (verb: string, at: string, some: readonly string[]) =>
    some.length > 0 ? [`${verb} element ${at} { ${some.join(", ")} }`] : [];
  const lines = [
    ...lists.flatMap(({ at, gone }) =>
      elements(
        "delete",
        at,
        gone.map((element) => elementOf(element).key),
      ),
    ),
    ...(added.length > 0 ? [`table ${id} {\n${added.map(tablePartText).join("\n")}\n}`] : []),
    ...chains.flatMap(({ name, isNew }) => (isNew ? [`flush chain ${id} ${name}`] : [])),
    ...gone.filter(isChain).map(({ name }) => `flush chain ${id} ${name}`),
    ...chains.flatMap(({ name, rules }) => rules.map((rule) => `add rule ${id} ${name} ${rule}`)),
    ...lists.flatMap(({ at, added }) => elements("add", at, added)),
    ...gone.filter((part) => !isChain(part)).map(({ kind, name }) => `delete ${kind} ${id} ${name}`),
    ...gone.filter(isChain).map(({ name }) => `delete chain ${id} ${name}`),
  ];
  return lines.map((line) => `${line}\n`).join("");
}

/** Returns the rules to write: all of them if the chain is flushed. */
function rulesBetween({ was, part }: Changed): { name: string; isNew: boolean; rules: readonly string[] } {
  const { name, members } = part;
  if (part.isUnordered) {
    const { added, gone } = difference(was.members, members);
    if (gone.length === 0) return { name, isNew: false, rules: added };
  }
  return { name, isNew: true, rules: members };
}

function elementOf(text: string): AddressElement {
  const at = text.indexOf(" : ");
  return at < 0 ? { key: text, value: undefined } : { key: text.slice(0, at), value: text.slice(at + 3) };
}

function difference(from: readonly string[], to: readonly string[]): { added: string[]; gone: string[] } {
  const start = commonStart(from, to);
  const end = Math.min(commonEnd(from, to), from.length - start, to.length - start);
  const had = new Set(from.slice(start, from.length - end));
  const added = to.slice(start, to.length - end).filter((member) => !had.delete(member));
  return { added, gone: [...had] };
}
