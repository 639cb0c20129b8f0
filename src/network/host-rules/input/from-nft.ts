/** Extracts the input rules from the listing of an nftables table. Pure. */
import { parseChains } from "../nft-rules.ts";
import { withFoldedLists } from "./address-lists.ts";
import { type InputRule, type InputSet, type InputTable, meterSet } from "./types.ts";

const QUOTED = '"[^"]*"';
const itemsOf = (list: string): string[] =>
  list.match(new RegExp(`(?:${QUOTED}|[^,"]+)+`, "g"))?.map((item) => item.trim()) ?? [];

/** Removes an element's own state and options. Keeps the value of a map's element. */
const bareElement = (element: string): string =>
  !element.includes(" ")
    ? element
    : element
        .replace(/ comment "[^"]*"/, "")
        .replace(/ (counter|timeout|expires|limit|ct count|quota|last)\b.*?(?= : |$)/, "");

/** Interfaces are matched by name, because nft cannot load the index of one that is missing. */
const byInterfaceName = (text: string): string =>
  text.replace(/"[^"]*"|\bfib [a-z. ]+? (?:type|oif|oifname|check)\b|\b(?:iif|iface_index)\b/g, (found) =>
    found === "iif" ? "iifname" : found === "iface_index" ? "ifname" : found,
  );

/** The name of the set that a copied rule fills in place of the original. Lookups use the original's elements. */
const ownSet = (name: string) => `${name}/own`;

function setsIn(listing: string): Map<string, InputSet> {
  const sets = new Map<string, InputSet>();
  for (const [, name = "", body = ""] of listing.matchAll(/^\t(?:set|map) (\S+) \{$(.*?)^\t\}/gms)) {
    const lines = (words: string) => body.match(new RegExp(`(?<=^\t\t)(?:${words})\\b.*`, "gm")) ?? [];
    const type = lines("type|typeof").map(byInterfaceName);
    const flags = lines("flags").join();
    const elements = /^\t\telements = \{ (.*) \}$/ms.exec(body)?.[1] ?? "";
    sets.set(name, {
      head: [...type, ...(flags.includes("interval") ? ["flags interval"] : [])],
      elements: itemsOf(elements).map(bareElement).sort(),
      isVolatile: /dynamic|timeout/.test(flags),
    });
    const ownFlags = flags.includes("timeout") ? "flags dynamic,timeout" : "flags dynamic";
    const head = [...type, ownFlags, ...lines("size|timeout|limit|ct count")];
    sets.set(ownSet(name), { head, elements: [], isVolatile: false });
  }
  return sets;
}

/** Statements that do not affect the verdict. */
const bookkeeping = new RegExp(
  [
    `counter(?: name ${QUOTED}| packets \\d+ bytes \\d+)?`,
    `log(?: (?:prefix ${QUOTED}|(?:level|group|snaplen|queue-threshold) \\w+|flags (?:tcp |ip )?\\S+))*`,
    `(?:meta|ct) \\w+ set .*?(?= (?:accept|drop|reject|return|jump|goto)\\b|$)`,
    `comment ${QUOTED}`,
    String.raw`\[invalid type\]`,
  ]
    .map((statement) => `(?:^| )${statement}(?= |$)`)
    .join("|"),
  "g",
);
/** Conditions that need the input hook, an object of the original table, or an iptables extension. */
const foreign =
  /(?:^| )(?:xt match \S+|(?:limit|quota|ct count) name \S+|(?:socket|meta sk[ug]id|meta cgroup) .*|#.*)/g;
const markStatement = /(?:^| )(?:(?:meta|ct) mark set |xt target "?(?:CONN|H)?MARK\b)/;
/** Prerouting chains up to the priority `mangle` run before the copied rules, which therefore see their marks. */
const lateChain =
  /(?<=^\tchain )\S+(?= \{\n(?:\t\tcomment .*\n)?.* hook prerouting priority (?!raw|mangle(?:;| -)|-1[5-9]\d|-[2-9]\d\d))/gm;
/** No real chain has a space in its name. */
const LATE_MARKS = "late marks";
const verdictAtEnd = /^(?:(.*) )?(accept|drop|return|reject(?= with |$)|jump|goto|queue|synproxy)(?: ([^"]*))?$/;
/** The key of a verdict map: fields of one to four words, which may be concatenated. */
const FIELD = String.raw`(?:ct (?:original|reply) (?:ip6? )?\S+|fib [a-z. ]+? type|(?:ip6?|tcp|udp|sctp|th|meta|ct|ether|icmp|icmpv6) \S+|\S+)`;
const verdictMap = new RegExp(String.raw`^(.*?)(${FIELD}(?: \. ${FIELD})*) vmap (?:\{ (.*) \}|@(\S+))$`);

export function inputOfNft(name: string, listing: string): InputTable {
  const listed = /^\tflags .*dormant/m.test(listing) ? [] : parseChains(listing);
  const sets = setsIn(listing);
  const chains = new Map<string, InputRule[]>();
  const hooks = listed.filter(({ hook }) => hook === "input");

  /** Turns a verdict map into one rule for each element. */
  function expanded(rule: string): string[] {
    const [, before, key, inline, map = ""] = verdictMap.exec(rule) ?? [];
    if (!key) return [rule];
    const elements = inline ? itemsOf(inline).map(bareElement) : (sets.get(map)?.elements ?? []);
    return elements
      .map((element) => element.split(" : "))
      .sort(([a], [b]) => Number(a === "*") - Number(b === "*"))
      .map(([value, verdict]) => `${before}${value === "*" ? "" : `${key} { ${value} } `}${verdict}`);
  }

  const withOwnSets = (match: string): string =>
    match
      .replace(/\b(add|update|delete) @(\S+)/g, (_, verb: string, set: string) => `${verb} @${ownSet(set)}`)
      .replace(/\bmeter (\S+)(?: size \d+)? \{ ((.*?) (?:timeout|limit|ct count) [^}]*)\}/g, (_, meter, body, key) => {
        const expires = body.includes(" timeout ");
        sets.set(ownSet(meter), meterSet(key, expires));
        return `${expires ? "update" : "add"} @${ownSet(meter)} { ${body}}`;
      });

  for (const { name: chain, rules } of listed) {
    // An anonymous chain is listed on the lines between "jump {" and "}".
    const nesting = [chain];
    chains.set(chain, []);
    for (const [index, line] of rules.entries()) {
      const text = line.trim();
      const into = chains.get(nesting.at(-1) ?? "");
      if (text.startsWith("}")) nesting.pop();
      const inner = `${chain}/${index}`;
      if (text.endsWith(" {")) {
        nesting.push(inner);
        chains.set(inner, []);
      }
      const markAt = text.search(markStatement);
      if (markAt >= 0) {
        const match = text.slice(0, markAt).replace(bookkeeping, "").trim();
        into?.push({ match, verdict: "mark", argument: "", isPartial: false, chain, text });
      }
      for (const rule of expanded(byInterfaceName(text.replace(bookkeeping, "").replace(/\{$/, inner).trim()))) {
        const [, conditions = "", word, argument = ""] = verdictAtEnd.exec(rule) ?? [];
        if (!word) continue;
        const match = withOwnSets(conditions.replace(foreign, "").trim());
        // Another program decides about a queued packet, and may accept it.
        const isHandedOver = word === "queue" || word === "synproxy";
        const verdict = isHandedOver ? "accept" : (word as InputRule["verdict"]);
        const isPartial = isHandedOver || conditions.search(foreign) >= 0;
        into?.push({ match, verdict, argument: isHandedOver ? "" : argument, isPartial, chain, text });
      }
    }
  }
  function reachedFrom(starts: readonly string[]): [string, InputRule[]][] {
    const reached = new Set(starts);
    for (const chain of reached) for (const { argument } of chains.get(chain) ?? []) reached.add(argument);
    return [...chains].filter(([chain]) => reached.has(chain));
  }
  const used = reachedFrom(hooks.map((hook) => hook.name));
  const lateMarks = reachedFrom(listing.match(lateChain) ?? []).flatMap(([, rules]) =>
    rules.filter(({ verdict }) => verdict === "mark"),
  );
  const usedSets = new Set(used.flatMap(([, rules]) => rules).flatMap(({ match }) => match.match(/(?<=@)\S+/g) ?? []));
  return withFoldedLists({
    name,
    families: name.startsWith("ip ") ? [4] : name.startsWith("ip6 ") ? [6] : [4, 6],
    hooks: [
      { chain: LATE_MARKS, dropsByPolicy: false },
      ...hooks.map(({ name: chain, policy }) => ({ chain, dropsByPolicy: policy === "drop" })),
    ],
    chains: new Map([...used, [LATE_MARKS, lateMarks]]),
    sets: new Map([...sets].filter(([set]) => usedSets.has(set))),
  });
}
