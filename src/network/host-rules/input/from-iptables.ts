/** Translates iptables' INPUT chain, and the chains that it reaches, into the syntax of nftables. Pure. */
import type { Family } from "../../../base/net/address.ts";
import type { FilterTable, IptablesRule, RuleMatch } from "../iptables-rules.ts";
import { addressSet, withFoldedLists } from "./address-lists.ts";
import { type InputRule, type InputSet, type InputTable, meterSet } from "./types.ts";

interface Translating {
  readonly ip: "ip" | "ip6";
  readonly sets: Map<string, InputSet>;
  /** The output of `ipset save`, by set. */
  readonly ipsets: ReadonlyMap<string, string>;
}

function inputRules({ chains }: FilterTable): IptablesRule[] {
  const reached = new Set(["INPUT"]);
  for (const name of reached) for (const { target } of chains.get(name) ?? []) reached.add(target);
  return [...reached].flatMap((name) => chains.get(name) ?? []);
}

/** The names of the ipsets in which the input rules look up packets. */
export const inputIpsets = (table: FilterTable): string[] =>
  inputRules(table)
    .flatMap(({ matches }) => matches)
    .flatMap(({ option, value }) => (option === "--match-set" ? value.split(" ", 1) : []));

const listOf = (value: string) => (value.includes(",") ? `{ ${value.replaceAll(",", ", ")} }` : value);
const rangesOf = (value: string) => listOf(value.replaceAll(":", "-"));
const flagsOf = (value = "") => (value === "NONE" ? "0x0" : value.toLowerCase().replaceAll(",", "|"));
const rateOf = (value = "") => value.replace(/\/sec$/, "/second").replace(/\/min$/, "/minute");

function masked(field: string, not: string, value: string): string {
  const [bits, mask] = value.split("/");
  return `${field} ${mask ? `& ${mask} ` : ""}${not || "== "}${bits}`;
}

/** Translates an option that stands alone. Returns undefined if nftables has no equivalent. */
function translateOption({ module, option, value, isNegated }: RuleMatch, context: Translating): string | undefined {
  const { ip } = context;
  const not = isNegated ? "!= " : "";
  switch (option) {
    case "-m":
      return /^(tcp|udp|sctp|comment)$/.test(value) ? "" : undefined;
    case "-p":
      return `meta l4proto ${not}${value}`;
    case "-i":
      return `iifname ${not}"${value.replace(/\+$/, "*")}"`;
    case "-s":
    case "--src-range":
    case "--ctorigsrc":
      return `${ip} saddr ${not}${value}`;
    case "-d":
    case "--dst-range":
    case "--ctorigdst":
      return `${ip} daddr ${not}${value}`;
    case "--sport":
    case "--sports":
    case "--ctorigsrcport":
      return `th sport ${not}${rangesOf(value)}`;
    case "--dport":
    case "--dports":
    case "--ports":
    case "--ctorigdstport":
      return `th dport ${not}${rangesOf(value)}`;
    case "--state":
    case "--ctstate":
      // A connection to a process on the host is not translated, just as it is not untracked.
      return `ct state ${not}${listOf(
        [
          ...new Set(
            value
              .toLowerCase()
              .replace(/[sd]nat/g, "untracked")
              .split(","),
          ),
        ].join(),
      )}`;
    case "--ctdir":
      return `ct direction ${not}${value.toLowerCase()}`;
    case "--tcp-flags": {
      const [mask, set] = value.split(" ");
      return `tcp flags & (${flagsOf(mask)}) ${not || "== "}${set?.includes(",") ? `(${flagsOf(set)})` : flagsOf(set)}`;
    }
    case "--dst-type":
    case "--src-type":
      return `fib ${option === "--dst-type" ? "daddr" : "saddr"} type ${not}${listOf(value.toLowerCase())}`;
    case "--pkt-type":
      return `meta pkttype ${not}${value.replace("unicast", "host")}`;
    case "--mac-source":
      return `ether saddr ${not}${value}`;
    case "--length":
      return `meta length ${not}${rangesOf(value)}`;
    case "--mark":
      return masked(module === "connmark" ? "ct mark" : "meta mark", not, value);
    case "--rt-type":
      return `rt type ${not}${value}`;
    case "-f":
      // Conntrack has reassembled the packet.
      return isNegated ? "" : "ip frag-off & 0x1fff != 0";
    case "--match-set":
      return ipsetLookup(value, not, context);
  }
  return undefined;
}

function ipsetLookup(value: string, not: string, { ip, sets, ipsets }: Translating): string | undefined {
  const [name = "", direction = ""] = value.split(" ");
  const saved = ipsets.get(name) ?? "";
  const kind = /^create \S+ (?:hash|bitmap):(ip|net|port) (?!.*netmask)/.exec(saved)?.[1];
  if (!kind || / nomatch\b/.test(saved)) return undefined;
  if (!sets.has(name)) {
    // The order of a listing changes when the ipset is resized.
    const members = Array.from(saved.matchAll(/^add \S+ (\S+)/gm), ([, member = ""]) => member).sort();
    const set =
      kind === "port" ? { head: ["type inet_service"], elements: members } : addressSet(ip, members, kind === "net");
    sets.set(name, { ...set, isVolatile: true });
  }
  const end = direction.startsWith("src") ? "s" : "d";
  return `${kind === "port" ? `th ${end}port` : `${ip} ${end}addr`} ${not}@${name}`;
}

/** Returns an option's value, "" for a flag, or undefined if the option is absent. */
type Options = (option: string) => string | undefined;
/** Returns a statement that applies a limit to each client. `expiry` is in seconds. */
type PerClient = (limit: string, expiry?: number) => string;

/** The extensions whose options belong together. */
const extensions: Readonly<Record<string, (given: Options, perClient: PerClient) => string | undefined>> = {
  limit: (given) => `limit rate ${rateOf(given("--limit"))} burst ${given("--limit-burst") ?? 5} packets`,
  hashlimit(given, perClient) {
    const above = given("--hashlimit-above");
    const rate = rateOf(above ?? given("--hashlimit-upto"));
    const limit = `limit rate ${above ? "over " : ""}${rate} burst ${given("--hashlimit-burst") ?? 5} packets`;
    if (!/^\d+\//.test(rate)) return undefined;
    return given("--hashlimit-mode")?.includes("srcip")
      ? perClient(limit, /second|minute/.test(rate) ? 60 : 3600)
      : limit;
  },
  connlimit(given, perClient) {
    const above = given("--connlimit-above");
    const limit = above ? `ct count over ${above}` : `ct count ${given("--connlimit-upto")}`;
    return given("--connlimit-mask") === "0" || given("--connlimit-daddr") === "" ? limit : perClient(limit);
  },
  recent(given, perClient) {
    if (given("--set") === "") return "";
    const hits = Number(given("--hitcount"));
    const seconds = Number(given("--seconds"));
    // Without a count, the rule asks whether another rule has seen the client, as port knocking does.
    if (!(hits > 1 && seconds > 0)) return undefined;
    // The copy cannot read the module's list, so the count becomes a rate of its own.
    return perClient(`limit rate over ${Math.ceil((hits * 3600) / seconds)}/hour burst ${hits - 1} packets`, seconds);
  },
  policy: (given) => `meta ipsec ${given("--pol") === "none" ? "missing" : "exists"}`,
};

function translateExtension(module: string, rule: IptablesRule, { ip, sets }: Translating): string | undefined {
  const matches = rule.matches.filter((match) => match.module === module);
  if (matches.some(({ isNegated }) => isNegated)) return undefined;
  return extensions[module]?.(
    (option) => matches.find((match) => match.option === option)?.value,
    (limit, expiry) => {
      const name = `${module}/${rule.chain}/${rule.index}`;
      sets.set(name, meterSet(`${ip} saddr`, expiry !== undefined));
      return expiry
        ? `update @${name} { ${ip} saddr timeout ${expiry}s ${limit} }`
        : `add @${name} { ${ip} saddr ${limit} }`;
    },
  );
}

const icmpCodes: Readonly<Record<string, string>> = {
  "icmp6-adm-prohibited": "icmpv6 type admin-prohibited",
  "icmp-proto-unreachable": "icmp type prot-unreachable",
  "tcp-reset": "tcp reset",
};

function rejection(text: string): string {
  const code = / --reject-with (\S+)/.exec(text)?.[1];
  return code
    ? `with ${icmpCodes[code] ?? code.replace(/^icmp6-/, "icmpv6 type ").replace(/^icmp-/, "icmp type ")}`
    : "";
}

const verdicts: Readonly<Record<string, InputRule["verdict"]>> = {
  ACCEPT: "accept",
  DROP: "drop",
  REJECT: "reject",
  RETURN: "return",
  TARPIT: "drop",
  MARK: "mark",
  CONNMARK: "mark",
  HMARK: "mark",
};

function translateRule(rule: IptablesRule, { chains }: FilterTable, context: Translating): InputRule | undefined {
  const { target, chain } = rule;
  // Another program decides about a queued packet, and may accept it.
  const isHandedOver = /^(NFQUEUE|QUEUE|SYNPROXY)$/.test(target);
  const jump = rule.isGoto ? "goto" : "jump";
  const verdict = isHandedOver ? "accept" : chains.has(target) ? jump : verdicts[target];
  if (!verdict) return undefined;
  const conditions = rule.matches.map((match, index) => {
    if (!Object.hasOwn(extensions, match.module)) return translateOption(match, context);
    return rule.matches[index - 1]?.module === match.module ? "" : translateExtension(match.module, rule, context);
  });
  return {
    match: conditions.filter(Boolean).join(" "),
    verdict,
    argument: verdict === jump ? target : rejection(rule.text),
    isPartial: isHandedOver || conditions.includes(undefined),
    chain,
    text: rule.text.slice(`-A ${chain} `.length),
    ...(rule.banned && { banned: rule.banned }),
  };
}

export function inputOfIptables(
  name: string,
  family: Family,
  table: FilterTable,
  ipsets: ReadonlyMap<string, string> = new Map(),
): InputTable {
  const context: Translating = { ip: family === 4 ? "ip" : "ip6", sets: new Map(), ipsets };
  const rules = inputRules(table).flatMap((rule) => translateRule(rule, table, context) ?? []);
  return withFoldedLists({
    name,
    families: [family],
    hooks: [{ chain: "INPUT", dropsByPolicy: table.policies.get("INPUT") === "DROP" }],
    chains: Map.groupBy(rules, ({ chain }) => chain),
    sets: context.sets,
  });
}
