/** Pieces of rules and elements that several tables have. */

import { familyOf } from "../../kernel/sockets/inet.ts";
import { MAX_INLINE_BACKENDS } from "../../kernel/types.ts";
import { chain, mapTypedAs, namedMap, type TablePart } from "../plan/nft-table.ts";
import { inSlots } from "./slots.ts";
import type { MeshPort } from "./types.ts";

interface Port {
  readonly protocol: string;
  readonly publishedPort: number;
}

/** As sets and maps have it. */
export const portKey = ({ protocol, publishedPort }: Port): string => `${protocol} . ${publishedPort}`;

/**
 * Both ends of a TCP connection learn the path's real packet size from its first packets, instead of from
 * messages that many networks swallow. Only ever lowers.
 */
export const CLAMP_MSS = "tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu";

/**
 * Nobody there: a refusal is kinder than silence. Refused before routing, a datagram leaves no connection entry that
 * would keep its successors from the task that comes later.
 */
export const refusalRules = ["meta l4proto tcp reject with tcp reset", "reject with icmp port-unreachable"];

export const refusalRules6 = ["meta l4proto tcp reject with tcp reset", "reject with icmpv6 port-unreachable"];

/** From published ports to their target ports at one address. */
export const targetMap = (name: string, address: string, ports: readonly (Port & { targetPort: number })[]) =>
  namedMap(
    name,
    "inet_proto . inet_service : ipv4_addr . inet_service",
    ports.map((port) => `${portKey(port)} : ${address} . ${port.targetPort}`),
  );

/** The addresses that tasks of these ports cannot reply to, each once. */
export const localToTasks = (ports: readonly MeshPort[]): string[] => [
  ...new Set(ports.flatMap(({ backends }) => backends.flatMap(({ localAddresses }) => localAddresses ?? []))),
];

/** A mark, or a mask of one. */
export const hex = (value: number): string => `0x${value.toString(16).padStart(8, "0")}`;

export const quoted = (name: string): string => JSON.stringify(name);

/**
 * A chain that deals each new connection, whatever its protocol, to one of several addresses at random, or does something else where
 * there is none. Of few, each takes its share of what those before it have left. Many are in a map of the chain's name: a connection
 * that is in the chain while both change may draw a number that is gone, and goes to the first.
 */
export function dnatRules(name: string, addresses: readonly string[], otherwise: readonly string[]): TablePart[] {
  const [one] = addresses;
  if (one === undefined) return [chain(name, otherwise)];
  if (addresses.length <= MAX_INLINE_BACKENDS) {
    const rules = addresses.map((address, index) => {
      const left = addresses.length - index;
      return `${left > 1 ? `numgen random mod ${left} 0 ` : ""}dnat to ${address}`;
    });
    return [{ ...chain(name, rules), deals: addresses }];
  }
  const deals = inSlots(addresses);
  // Only the kinds of key and value count here, not the number.
  const types = `numgen random mod 2 : ${familyOf(one) === 6 ? "ip6" : "ip"} daddr`;
  const elements = deals.map((address, slot) => `${slot} : ${address}`);
  const rules = [`dnat to numgen random mod ${deals.length} map @${name}`, `dnat to ${deals[0]}`];
  return [mapTypedAs(name, types, elements), chain(name, rules)].map((part) => ({ ...part, deals }));
}

/**
 * A verdict map from published ports to chains that deal, and those chains with their maps. Ports with the same tasks share the chain
 * of the first: the kernel walks all maps for every new one.
 */
export function portDnatRules(
  name: string,
  ports: readonly (Port & { readonly tasks: readonly string[] })[],
): { readonly map: TablePart; readonly chains: TablePart[] } {
  const chains = new Map<string, { readonly name: string; readonly parts: TablePart[] }>();
  const elements = ports.map((port) => {
    const own = `${port.protocol}-${port.publishedPort}`;
    const key = port.tasks.join() || own;
    const shared = chains.get(key) ?? { name: own, parts: dnatRules(own, port.tasks, refusalRules) };
    chains.set(key, shared);
    return `${portKey(port)} : goto ${shared.name}`;
  });
  return {
    map: namedMap(name, "inet_proto . inet_service : verdict", elements),
    chains: [...chains.values()].flatMap(({ parts }) => parts),
  };
}
