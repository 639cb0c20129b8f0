/**
 * An nftables table as a plan holds it: its parts, by which it is compared with what is loaded (`nft-diff.ts`), and their text.
 * Members come in the order given: equal states give equal text.
 */
import { memoize } from "../../base/collections/memo.ts";
import type { TableChange } from "../../kernel/types.ts";

/** What makes one table of another: a script, or what the kernel is told directly. */
export type TableStep = string | readonly TableChange[];

export interface PlannedTable {
  readonly family: "inet" | "ip" | "ip6" | "netdev" | "bridge" | "arp";
  readonly name: string;
  readonly parts: readonly TablePart[];
  /** What stands between the braces of `table family name { … }`: equal tables have equal ones. */
  readonly body: string;
  /** Id of the table that did this before in namespaces that are still there: it goes in the same moment. */
  readonly supersedes?: string;
}

export interface TablePart {
  readonly kind: "set" | "map" | "chain" | "counter";
  readonly name: string;
  /** Type and flags of a set, hook of a chain: they stay for as long as it is there. */
  readonly head: readonly string[];
  /** Elements, or rules. */
  readonly members: readonly string[];
  /** The members joined. */
  readonly text: string;
  /** Its rules may stand in any order. */
  readonly isUnordered?: true;
  /** All that the chain does, with the map of its name if it has one, is to deal connections to one of these addresses. */
  readonly deals?: readonly string[];
  /** Its keys, and its values if it is a map, are single addresses of the table's family. */
  readonly isOfAddresses?: true;
}

/** A list that grows, with its text. */
export interface Listed {
  readonly members: readonly string[];
  readonly text: string;
}

/** Texts of lists are joined so. */
export const between = { elements: ", ", rules: "\n    " } as const;

/** Priorities are numbers: nft 1.0.6 knows `dstnat` and `srcnat` only at some hooks. */
export const DSTNAT = -100;
export const SRCNAT = 100;
export const MANGLE = -150;
export const RAW = -300;
export const FILTER = 0;

const listed = (members: readonly string[] | Listed, joint: string): Listed =>
  "text" in members ? members : { members, text: members.join(joint) };

function holder(kind: "set" | "map", name: string, head: string[], elements: readonly string[] | Listed): TablePart {
  return { kind, name, head, ...listed(elements, between.elements) };
}

export const namedSet = (name: string, type: string, elements: readonly string[] | Listed): TablePart =>
  holder("set", name, [`type ${type}`], elements);

/** A set that may contain subnets, none of which overlap. */
export const intervalSet = (name: string, type: string, elements: readonly string[]): TablePart =>
  holder("set", name, [`type ${type}`, "flags interval"], elements);

/** A set that the kernel fills. */
export const filledSet = (name: string, type: string, ...options: string[]): TablePart =>
  holder("set", name, [`type ${type}`, ...options], []);

export const namedMap = (name: string, type: string, elements: readonly string[]): TablePart =>
  holder("map", name, [`type ${type}`], elements);

/** For keys whose type has no name: by an expression of each type. */
export const mapTypedAs = (name: string, expressions: string, elements: readonly string[]): TablePart =>
  holder("map", name, [`typeof ${expressions}`], elements);

export const ofAddresses = (part: TablePart): TablePart => ({ ...part, isOfAddresses: true });

export const counter = (name: string): TablePart => ({ kind: "counter", name, head: [], members: [], text: "" });

export const chain = (name: string, rules: readonly string[] | Listed): TablePart => ({
  kind: "chain",
  name,
  head: [],
  ...listed(rules, between.rules),
});

/** `hook` may name a device, too. */
export function baseChain(
  name: string,
  type: string,
  hook: string,
  priority: number,
  rules: readonly string[] | Listed,
): TablePart {
  return { ...chain(name, rules), head: [`type ${type} hook ${hook} priority ${priority}; policy accept;`] };
}

export function tableOf(
  family: PlannedTable["family"],
  name: string,
  parts: readonly TablePart[],
  more: Pick<PlannedTable, "supersedes"> = {},
): PlannedTable {
  return { family, name, parts, body: parts.map(textOf).join("\n"), ...more };
}

/** A table of a thousand services is made anew for each task that comes, of the same parts but one. */
export const textOf = memoize(({ kind, name, head, text }: TablePart): string => {
  const members = text === "" ? [] : [kind === "chain" ? text : `elements = { ${text} }`];
  return [`  ${kind} ${name} {`, ...[...head, ...members].map((line) => `    ${line}`), "  }"].join("\n");
});

/** Every table of ours is named so; others are never touched. */
export const TABLE_PREFIX = "skein";

export const tableId = (table: { family: string; name: string }): string => `${table.family} ${table.name}`;

/**
 * Last lines for a script that changes elements of this table only, to be tried in turn; `chain` is any of its chains. For such a script
 * libnftables reads the intervals of everybody's sets, a second for each 100,000 of a blocklist, unless it ends with a listing of one
 * table. In 1.0.6 only the first confines it. With that, 1.1 reads no intervals at all, and finds none to delete.
 */
export const confinedTo = (id: string, chain: string): string[] => [
  `list chain ${id} ${chain}\n`,
  `list limits table ${id}\n`,
];

/** A script that replaces the table, whatever was in it, in one transaction. */
export function replaceScript(table: PlannedTable): string {
  const id = tableId(table);
  const gone = [table.supersedes ?? [], id].flat().map((one) => `table ${one} {}\ndelete table ${one}\n`);
  return `${gone.join("")}table ${id} {\n${table.body}\n}\n`;
}
