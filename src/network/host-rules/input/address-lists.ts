/**
 * Folds long lists of rules that differ only in the client's address, such as fail2ban's bans, into sets. A ban then
 * changes one element of the copy, and a packet needs one lookup. Pure.
 */
import { hash } from "node:crypto";
import { pushAll } from "../../../base/collections/list.ts";
import { containsSubnet, formatSubnet, type Subnet } from "../../../base/net/address.ts";
import { MIN_LISTED_CLIENTS } from "../iptables-rules.ts";
import { parseSubnetOrIp } from "../matches.ts";
import type { InputRule, InputSet, InputTable } from "./types.ts";

const clientCondition = /^(|.*? )(ip6?) saddr ([\da-f.:]+)(\/[1-9]\d*)?( (?![.&/|]).*|)$/;
const foldableVerdicts = new Set(["accept", "drop", "reject", "return"]);
/** A rule with a state of its own cannot share it with others, and a concatenation needs its whole key. */
const unfoldable = /@|\b(?:limit|count|quota|numgen|ct original|ct reply)\b|\. /;

/** Drops the subnets that another one covers, because an nftables set refuses overlaps. */
function disjoint(members: readonly string[]): string[] {
  const subnets = members.flatMap((member) => parseSubnetOrIp(member) ?? []);
  subnets.sort((a, b) => (a.base === b.base ? a.prefix - b.prefix : a.base < b.base ? -1 : 1));
  const kept: Subnet[] = [];
  for (const subnet of subnets) {
    const last = kept.at(-1);
    if (!last || !containsSubnet(last, subnet)) kept.push(subnet);
  }
  return kept.map(formatSubnet);
}

/** A set of single addresses has no intervals, all of which libnftables would read for each change. */
export function addressSet(ip: string, members: readonly string[], hasSubnets: boolean): Omit<InputSet, "isVolatile"> {
  const type = ip === "ip" ? "type ipv4_addr" : "type ipv6_addr";
  return hasSubnets
    ? { head: [type, "flags interval"], elements: disjoint(members) }
    : { head: [type], elements: [...new Set(members)] };
}

/** Rules that differ only in the client's address. `before` and `after` are their other conditions. */
interface AddressList {
  readonly before: string;
  readonly ip: string;
  readonly after: string;
  readonly hasSubnets: boolean;
  readonly rules: InputRule[];
  readonly addresses: string[];
}

/** Adds the rule to its list, and returns whether it can be in one. */
function addToList(lists: Map<string, AddressList>, rule: InputRule): boolean {
  const found = rule.isPartial || !foldableVerdicts.has(rule.verdict) ? null : clientCondition.exec(rule.match);
  if (!found) return false;
  const [, before = "", ip = "", address = "", prefix, after = ""] = found;
  const hasSubnets = prefix !== undefined && prefix !== (ip === "ip" ? "/32" : "/128");
  const key = `${before}${ip}${after} ${hasSubnets}`;
  let list = lists.get(key);
  if (!list) {
    if (unfoldable.test(before + after)) return false;
    list = { before, ip, after, hasSubnets, rules: [], addresses: [] };
    lists.set(key, list);
  }
  list.rules.push(rule);
  pushAll(list.addresses, rule.banned ?? [hasSubnets ? address + prefix : address]);
  return true;
}

function foldedChain(rules: readonly InputRule[], addSet: (key: string, set: InputSet) => string): InputRule[] {
  const folded: InputRule[] = [];
  /** The lists among consecutive rules with the same verdict, whose order therefore does not matter. */
  const lists = new Map<string, AddressList>();
  function endRun(): void {
    // Sorted, so that a new ban in first place does not reorder them.
    for (const [key, list] of [...lists].sort(([a], [b]) => (a < b ? -1 : 1))) {
      const { before, ip, after, hasSubnets, addresses } = list;
      const [first] = list.rules;
      if (!first || addresses.length < MIN_LISTED_CLIENTS) {
        folded.push(...list.rules);
        continue;
      }
      const name = addSet(`${first.chain} ${key}`, { ...addressSet(ip, addresses, hasSubnets), isVolatile: false });
      const text = first.text.replace(new RegExp(`(?<= )${RegExp.escape(addresses[0] ?? "")}\\S*`), "ADDRESS");
      folded.push({ ...first, match: `${before}${ip} saddr @${name}${after}`, text, banned: undefined });
    }
    lists.clear();
  }
  let last: InputRule | undefined;
  for (const rule of rules) {
    if (last?.verdict !== rule.verdict || last.argument !== rule.argument) endRun();
    last = rule;
    if (addToList(lists, rule)) continue;
    endRun();
    folded.push(rule);
  }
  endRun();
  return folded;
}

export function withFoldedLists(table: InputTable): InputTable {
  const sets = new Map(table.sets);
  const counts = new Map<string, number>();
  /** The name depends on no other kind of list, so that those can come and go. */
  function addSet(key: string, set: InputSet): string {
    const count = counts.get(key) ?? 0;
    counts.set(key, count + 1);
    const name = `list/${hash("sha256", key)}/${count}`;
    sets.set(name, set);
    return name;
  }
  const isLong = (rules: readonly InputRule[]) =>
    rules.length >= MIN_LISTED_CLIENTS || rules.some(({ banned }) => banned);
  const chains = [...table.chains].map(
    ([name, rules]) => [name, isLong(rules) ? foldedChain(rules, addSet) : rules] as const,
  );
  return { ...table, chains: new Map(chains), sets };
}
