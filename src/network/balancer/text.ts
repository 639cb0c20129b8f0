/** Pieces of rules and elements that several tables have. */

import { FEW_TO_DEAL } from "../../kernel/types.ts";
import { chain, namedMap, type TablePart } from "../plan/table.ts";

interface Port {
  readonly protocol: string;
  readonly publishedPort: number;
}

/** As sets and maps have it. */
export const portKey = ({ protocol, publishedPort }: Port): string => `${protocol} . ${publishedPort}`;

/**
 * One of several addresses at random for each new connection, whatever its protocol. Of few, each takes its share of what those
 * before it have left. Many are in a map: when the chain is written anew, a connection that is in it right then may find the old
 * rule's map empty already, and goes to the first.
 */
function dnatToOneOf(addresses: readonly string[]): string[] {
  if (addresses.length <= FEW_TO_DEAL) {
    return addresses.map((address, index) => {
      const left = addresses.length - index;
      return `${left > 1 ? `numgen random mod ${left} 0 ` : ""}dnat to ${address}`;
    });
  }
  const choices = addresses.map((address, index) => `${index} : ${address}`);
  return [`dnat to numgen random mod ${addresses.length} map { ${choices.join(", ")} }`, `dnat to ${addresses[0]}`];
}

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

/** A mark, or a mask of one. */
export const hex = (value: number): string => `0x${value.toString(16).padStart(8, "0")}`;

export const quoted = (name: string): string => JSON.stringify(name);

/** A chain that deals each new connection to one of several addresses, or does something else where there is none. */
export const dealing = (name: string, addresses: readonly string[], otherwise: readonly string[]): TablePart =>
  addresses.length > 0 ? { ...chain(name, dnatToOneOf(addresses)), deals: addresses } : chain(name, otherwise);

/**
 * A verdict map from published ports to chains that deal, and those chains. Ports with the same tasks share the chain of the first:
 * each has a map of its own, and the kernel walks all of those for every new one.
 */
export function dealingPorts(
  name: string,
  ports: readonly (Port & { readonly tasks: readonly string[] })[],
): { readonly map: TablePart; readonly chains: TablePart[] } {
  const chains = new Map<string, TablePart>();
  const elements = ports.map((port) => {
    const own = `${port.protocol}-${port.publishedPort}`;
    const key = port.tasks.join() || own;
    const shared = chains.get(key) ?? dealing(own, port.tasks, refusalRules);
    chains.set(key, shared);
    return `${portKey(port)} : goto ${shared.name}`;
  });
  return { map: namedMap(name, "inet_proto . inet_service : verdict", elements), chains: [...chains.values()] };
}
