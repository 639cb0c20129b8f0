/**
 * Evaluates the conditions of the host's input rules for the first IPv6 packet of an unlisted client, a public address
 * that no rule or set names (`ipv6-input.ts`). A condition that cannot be decided yields "maybe". Pure.
 */
import type { RuleMatch } from "./iptables-rules.ts";
import { containerBridge, covers, hasPort, namesDevice } from "./matches.ts";

export interface InputPacket {
  readonly protocol: string;
  readonly port: number;
  /** The device on which it arrives, if that is known. */
  readonly uplink: string | undefined;
}

export type InputMatch = boolean | "maybe";

export const allMatch = (results: readonly InputMatch[]): InputMatch =>
  !results.includes(false) && (results.includes("maybe") ? "maybe" : true);

export const anyMatch = (results: readonly InputMatch[]): InputMatch =>
  results.includes(true) || (results.includes("maybe") && "maybe");

export const negated = (result: InputMatch, isNegated: boolean): InputMatch =>
  result === "maybe" ? result : result !== isNegated;

const GLOBAL_UNICAST = "2000::/3";
/** A source prefix shorter than this is a region of the Internet rather than a list of clients, so it may match. */
const MIN_LISTED_PREFIX = 16;

type Comparison = (value: string, packet: InputPacket) => InputMatch;

const source: Comparison = (value) => {
  if (value.startsWith("@")) return false;
  const covered = covers(value, GLOBAL_UNICAST);
  if (covered !== "path") return covered;
  return !value.includes("-") && Number(value.split("/")[1] ?? 128) >= MIN_LISTED_PREFIX ? false : "maybe";
};
/** The packet's destination is neither a multicast, a link-local nor the loopback address. */
const destination: Comparison = (value) => (/^(ff..:|fe80:|::1(\/128)?$)/.test(value) ? false : "maybe");
const device: Comparison = (value, { uplink }) => {
  if (uplink !== undefined) return namesDevice(value, uplink);
  return value === "lo" || containerBridge.test(value) ? false : "maybe";
};
const protocol: Comparison = (value, packet) =>
  value === packet.protocol || value === (packet.protocol === "tcp" ? "6" : "17");
const port: Comparison = (value, packet) =>
  /^\d/.test(value) ? hasPort(value.replace("-", ":"), packet.port) : "maybe";
const is =
  (word: string): Comparison =>
  (value) =>
    value.toLowerCase() === word;

const iptablesOptions: Readonly<Record<string, Comparison>> = {
  "-s": source,
  "-d": destination,
  "-i": device,
  "-p": protocol,
  "--dport": port,
  "--dports": port,
  "--ctorigdstport": port,
  "--state": is("new"),
  "--ctstate": is("new"),
  "--ctdir": is("original"),
  "--dst-type": is("local"),
};

export function iptablesInputMatch({ option, value, isNegated }: RuleMatch, packet: InputPacket): InputMatch {
  if (option === "-m" && value === packet.protocol) return true;
  if (option === "--match-set" && value.endsWith(" src")) return isNegated;
  if (option === "--tcp-flags" && value.endsWith(" SYN")) return !isNegated;
  const compare = iptablesOptions[option];
  return compare ? negated(anyMatch(value.split(",").map((item) => compare(item, packet))), isNegated) : "maybe";
}

const nftSelectors: Readonly<Record<string, Comparison>> = {
  "ip6 saddr": source,
  "ip6 daddr": destination,
  iifname: device,
  iif: device,
  "meta l4proto": protocol,
  "ip6 nexthdr": protocol,
  "tcp dport": port,
  "udp dport": port,
  "th dport": port,
  "ct original proto-dst": port,
  "ct state": is("new"),
  "ct status": (value) => (value === "dnat" ? false : "maybe"),
  "meta nfproto": is("ipv6"),
  "fib daddr type": is("local"),
};
/**
 * Matches a known selector with its values. Conditions with other operators, masks or concatenations are left unparsed.
 */
const nftCondition = new RegExp(
  String.raw`(?<=^|[^.] )(${Object.keys(nftSelectors).join("|")}) (!= )?(\{ [^}]* \}|[\w"@:]\S*)(?= (?![./|]))`,
  "g",
);

/** Evaluates an nftables rule for the packet. `conditions` is the text of a rule up to its verdict. */
export function nftInputMatch(conditions: string, packet: InputPacket): InputMatch {
  const results: InputMatch[] = [];
  // A condition on a header field, such as `tcp dport`, also requires that header's protocol.
  const fields = /(?:^| )(ip|icmp|icmpv6|tcp|udp|sctp) (?:[sd]addr|[sd]port|protocol|type|flags) /g;
  for (const [, header] of conditions.matchAll(fields)) results.push(header === packet.protocol);
  const unknown = conditions
    // The jump to `skein-user` applies to every port of the userland proxy.
    .replace("meta l4proto . th dport @relayed ", "")
    // nft prints a port of `ct original proto-dst` like this if the rule has several protocols.
    .replaceAll(" [invalid type]", "")
    .replace(nftCondition, (_, selector: string, negation: string | undefined, values: string) => {
      const compared = (values.match(/[^{}", ]+/g) ?? []).map((value) => {
        const isOpaqueSet = value.startsWith("@") && selector !== "ip6 saddr";
        return isOpaqueSet ? "maybe" : (nftSelectors[selector]?.(value, packet) ?? "maybe");
      });
      results.push(negated(anyMatch(compared), negation !== undefined));
      return "";
    })
    .replace(/\b(counter|log)\b/g, "");
  return allMatch(unknown.trim() === "" ? results : [...results, "maybe"]);
}
