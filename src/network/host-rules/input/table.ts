/**
 * Applies the host's input rules to published ports, whose packets are forwarded and never reach those rules: table
 * `inet skein-input`. Pure.
 *
 * The table has a copy of the rules that judge each port (`judgement.ts`). It runs in `prerouting`, before DNAT, where a
 * packet still looks as it would to a process on the host. Each of the host's input chains becomes a base chain, so
 * that an accept in one leaves the packet to the others. Ports that the userland proxy serves pass the originals.
 *
 * Chains are named after their content, so ports share them. The comment of a drop or rejection names its original.
 */
import { hash } from "node:crypto";
import { baseChain, chain, namedSet, type PlannedTable, type TablePart, tableOf } from "../../plan/nft-table.ts";
import type { Judgement, JudgingChain, JudgingRule } from "./judgement.ts";
import type { InputPort, InputRule, InputTable } from "./types.ts";

export const INPUT_TABLE_NAME = "skein-input";
/** After the host's own marks (-150), and before those of the routing mesh (-140). */
const PRIORITY = -145;
const MAX_COMMENT = 128;
const FROM_OUTSIDE = "iifname != @exempt ct direction original fib daddr type local";

export interface JudgedPort extends InputPort {
  /** The address or subnet at which it is published; "" for all. */
  readonly at: string;
}

/** The host's own containers. */
export interface ExemptClients {
  readonly bridges: readonly string[];
  /** The containers on bridges that the operator created, which may lead to other machines too. */
  readonly addresses: readonly { readonly bridge: string; readonly address: string }[];
}

const nameOf = (kind: string, ...content: readonly string[]) =>
  `${kind}-${hash("sha256", content.join("\n")).slice(0, 12)}`;

function commentOf({ name }: InputTable, { chain, text }: InputRule): string {
  const whole = `${name} ${chain}: ${text.replace(/ (-m comment --)?comment ("[^"]*"|\S+)/, "")}`
    .replaceAll('"', "'")
    .replace(/[^ -~]/g, "?");
  return whole.length <= MAX_COMMENT ? whole : `${whole.slice(0, MAX_COMMENT - 43)}...${whole.slice(-40)}`;
}

/** Finds the original of a rule in this table's listing. Its `rule` is "" if it is the chain's policy. */
export function originalOf(listed: string): { table: string; chain: string; rule: string } | undefined {
  const [, table, chain = "", rule = ""] = / comment "(\S+ \S+) (\S+): (.*)"$/.exec(listed) ?? [];
  return table ? { table, chain, rule: rule.replaceAll("'", '"') } : undefined;
}

/** Returns a rule's conditions and its verdict, except for a jump, and adds the sets that it uses to `parts`. */
export function copyOf(table: InputTable, { rule, match, inner }: JudgingRule, parts: Map<string, TablePart>): string {
  const conditions = match.replace(/"[^"]*"|@([^\s,]+)(?= |$)/g, (text, original = "") => {
    const set = table.sets.get(original);
    if (!set) return text;
    const name = nameOf("set", table.name, original, ...set.head);
    if (!parts.has(name)) parts.set(name, { ...namedSet(name, "", set.elements), head: set.head });
    return `@${name}`;
  });
  const isDenial = rule.verdict === "drop" || rule.verdict === "reject";
  const verdict = isDenial
    ? ["counter", rule.verdict, rule.argument, `comment "${commentOf(table, rule)}"`]
    : [rule.verdict];
  return [conditions, ...(inner ? [] : verdict)].filter(Boolean).join(" ");
}

/** Returns undefined if the rules restrict none of the ports. */
export function inputTable(
  ports: readonly JudgedPort[],
  judge: (port: InputPort) => Judgement,
  exempt: ExemptClients,
): PlannedTable | undefined {
  const sets = new Map<string, TablePart>();
  const chains = new Map<string, TablePart>();
  const names = new Map<readonly JudgingRule[], string>();

  function chainOf(table: InputTable, rules: readonly JudgingRule[]): string {
    const known = names.get(rules);
    if (known) return known;
    const lines = rules.map((rule) => {
      const jump = rule.inner ? ` ${rule.rule.verdict} ${chainOf(table, rule.inner)}` : "";
      return `${copyOf(table, rule, sets)}${jump}`.trim();
    });
    const name = nameOf("rules", ...lines);
    names.set(rules, name);
    chains.set(name, chain(name, lines));
    return name;
  }

  const uses = ports.flatMap((port) => judge(port).chains.map((judging) => ({ port, judging })));
  if (uses.length === 0) return undefined;
  const hookOf = ({ table, chain }: JudgingChain) => nameOf("input", table.name, chain);
  const bases = [...Map.groupBy(uses, ({ judging }) => hookOf(judging))].map(([name, all]) => {
    const alike = Map.groupBy(all, ({ port: { family, protocol, at }, judging }) => {
      const address = at ? `${family === 4 ? "ip" : "ip6"} daddr ${at}` : `meta nfproto ipv${family}`;
      return `${address} ${protocol} dport PORTS ${FROM_OUTSIDE} goto ${chainOf(judging.table, judging.rules)}`;
    });
    const rules = [...alike].map(([rule, same]) =>
      rule.replace("PORTS", `{ ${[...new Set(same.map(({ port }) => port.port))].join(", ")} }`),
    );
    const containers = exempt.addresses.map(
      ({ bridge, address }) => `iifname "${bridge}" ${address.includes(":") ? "ip6" : "ip"} saddr ${address} accept`,
    );
    return baseChain(name, "filter", "prerouting", PRIORITY, [...containers, ...rules]);
  });
  const devices = ["lo", ...exempt.bridges].map((device) => `"${device}"`);
  return tableOf("inet", INPUT_TABLE_NAME, [
    namedSet("exempt", "ifname", devices),
    ...sets.values(),
    ...chains.values(),
    ...bases,
  ]);
}
