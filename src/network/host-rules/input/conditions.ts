/**
 * Partially evaluates an input rule for one published port, as a process on the host would meet it. What depends on the
 * client remains, for the kernel to evaluate. Pure.
 */
import { memoize } from "../../../base/collections/memo.ts";
import { allMatch, anyMatch, type InputMatch, negated } from "../input-matches.ts";
import type { InputPort, InputRule, InputTable } from "./types.ts";

/** A longer range is a general rule, such as one for all unprivileged ports, and names none of them. */
const MAX_NAMED_RANGE = 100;

export interface PortPacket extends InputPort {
  /** Whether it opens a connection. Otherwise it is any packet of a client. */
  readonly isFirst: boolean;
}

export interface Residue {
  /** The conditions that remain. */
  readonly match: string;
  readonly namesPort: boolean;
  /** Whether it picks certain clients, by their address or because they exceed a limit. */
  readonly picksClients: boolean;
}

const FIELD = String.raw`(?:ct (?:original|reply) (?:ip6? )?[\w-]+|fib daddr type|(?:ip6?|tcp|udp|udplite|dccp|sctp|th|icmp|icmpv6|igmp|esp|ah|meta|ct|ether) [\w-]+|iifname|pkttype)`;
const VALUE = String.raw`(?:"[^"]*"|[\w@:*][^ ]*)`;
/** Skips a statement that fills a set, and a quoted name. Conditions with a mask are not matched. */
const condition = new RegExp(
  String.raw`@\S+ \{[^}]*\}|"[^"]*"|(?<![^ ]|\. )(${FIELD}(?: \. ${FIELD})*) (?:(!=?|[<>]=?) )?(\{ [^}]* \}|${VALUE}(?: \. ${VALUE})*)(?= (?![/|])|$)`,
  "g",
);
const tcpFlags = /\btcp flags (?:& \(([^)]*)\) ([!=]=) (\([^)]*\)|\w+(?: \| \w+)*)|(!= )?(\S+) \/ (\S+))/g;
const portField = /^(?:(?:tcp|udp|sctp|th) dport|ct original proto-dst)$/;
const protocolField = /^(?:meta l4proto|ip protocol|ip6 nexthdr|ct (?:original )?protocol)$/;
const protocolNumbers: Readonly<Record<string, string>> = { tcp: "6", udp: "17", sctp: "132" };

function rangeOf(value: string, operator: string): [from: number, to: number] {
  const [from = Number.NaN, to = from] = value.split("-").map(Number);
  const step = operator.endsWith("=") ? 0 : 1;
  return operator.startsWith("<") ? [0, from - step] : operator.startsWith(">") ? [from + step, 0xffff] : [from, to];
}

function compare(field: string, value: string, operator: string, packet: PortPacket): InputMatch {
  if (portField.test(field)) {
    const [from, to] = rangeOf(value, operator);
    return Number.isNaN(from) ? "maybe" : from <= packet.port && packet.port <= to;
  }
  if (protocolField.test(field)) return value === packet.protocol || value === protocolNumbers[packet.protocol];
  switch (field) {
    case "meta nfproto":
      return value === `ipv${packet.family}`;
    case "meta protocol":
      return value === (packet.family === 4 ? "ip" : "ip6");
    case "ct state":
      return packet.isFirst ? value === "new" : /^(new|established|related)$/.test(value) && "maybe";
    case "ct status":
      return /^[sd]nat$/.test(value) ? false : "maybe";
    case "ct direction":
      return value === "original";
    case "fib daddr type":
      return value === "local";
    case "meta pkttype":
    case "pkttype":
      return value === "host" || value === "unicast";
    case "ip daddr":
    case "ip6 daddr":
      // No port is published at a multicast or broadcast address. ufw's own rules accept mDNS and UPnP at those.
      return /^(2(2[4-9]|3\d)\.|255\.255\.255\.255|ff\w\w:)/.test(value) ? false : "maybe";
  }
  return "maybe";
}

/** Whether the packet has the header to which a field or a rejection belongs. */
function hasHeader(field: string, { family, protocol }: PortPacket): boolean {
  const [header = ""] = field.replace(/^ct \w+ (?=ip)/, "").split(" ");
  if (header === "ip" || header === "ip6") return (header === "ip") === (family === 4);
  return !/^(tcp|udp|udplite|dccp|sctp|icmp|icmpv6|igmp|esp|ah)$/.test(header) || header === protocol;
}

/** nft omits the condition that a kind of rejection implies. */
const impliedBy = (argument: string): string =>
  ({ icmp: "ip", icmpv6: "ip6", tcp: "tcp" })[/^with (\w+)/.exec(argument)?.[1] ?? ""] ?? "";

/** Returns undefined if the rule cannot match the packet. */
export function residueOf(rule: InputRule, { sets }: InputTable, packet: PortPacket): Residue | undefined {
  let canMatch = hasHeader(impliedBy(rule.argument), packet);
  let namesPort = false;
  let picksClients = /\b(rate|count) over /.test(rule.match);
  const keep = (text: string, result: InputMatch) => {
    canMatch &&= result !== false;
    return result === "maybe" ? text : "";
  };

  function ofFlags(text: string, ...parts: (string | undefined)[]): string {
    const [mask = parts[5] ?? "", operator = parts[3] ?? "", value = parts[4] ?? ""] = parts;
    const isEqual = value === (mask.includes("syn") ? "syn" : "0x0");
    return keep(text, packet.protocol === "tcp" && (packet.isFirst ? isEqual !== operator.startsWith("!") : "maybe"));
  }

  function ofCondition(text: string, key: string | undefined, operator = "", values = ""): string {
    if (!key) return text;
    const fields = key.split(" . ");
    if (!fields.every((field) => hasHeader(field, packet))) return keep(text, false);
    const isNegated = operator.startsWith("!");
    if (fields.some((field) => field.endsWith(" saddr"))) picksClients ||= !isNegated && !values.endsWith("/0");
    // This avoids a pass over a blocklist.
    if (fields.every((field) => field.endsWith("addr")) && values.startsWith("@")) return text;
    const elements = values.startsWith("@")
      ? sets.get(values.slice(1))?.elements
      : values.replace(/^\{ | \}$/g, "").split(/, ?/);
    const results = (elements ?? []).map((element) => {
      const parts = element.split(" . ");
      const result = allMatch(fields.map((field, at) => compare(field, parts[at] ?? "", operator, packet)));
      const [from, to] = rangeOf(parts[fields.findIndex((field) => portField.test(field))] ?? "none", operator);
      namesPort ||= result !== false && !isNegated && to - from < MAX_NAMED_RANGE;
      return result;
    });
    return keep(text, elements ? negated(anyMatch(results), isNegated) : "maybe");
  }

  const match = rule.match.replace(tcpFlags, ofFlags).replace(condition, ofCondition).replace(/ +/g, " ").trim();
  return canMatch ? { match, namesPort, picksClients } : undefined;
}

const markTest =
  /(?:\S+ \S+ \. )*(?:meta|ct) mark(?: \. \S+ \S+| [&|^] \S+)*(?: [!=<>]=?)? (?:\{[^}]*\}|\S+(?: [./] \S+)*)/g;

/** Returns the table with the rules that test a mark as partial ones. */
export const withUnknownMarks = memoize((table: InputTable): InputTable => {
  const withoutTest = (rule: InputRule): InputRule => {
    const match = rule.match.replace(markTest, "").trim();
    return match === rule.match ? rule : { ...rule, match, isPartial: true };
  };
  return { ...table, chains: new Map([...table.chains].map(([name, rules]) => [name, rules.map(withoutTest)])) };
});
