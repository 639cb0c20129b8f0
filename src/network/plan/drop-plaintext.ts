/**
 * Table `inet skein-sealed`: what belongs to an encrypted network and is not encrypted is dropped, on arrival and, should the
 * policy of `ipsec.ts` be missing, when it leaves. It is told by the network's number in the VXLAN header, whose first
 * bytes follow the UDP header. In base chains of its own, where nobody's `accept` comes before it. A container has a table of that
 * name too, for what never reaches the tunnel.
 */
import { formatSubnet, type Subnet } from "../../base/net/address.ts";
import { REQID } from "./ipsec.ts";
import { baseChain, chain, counter, FILTER, filledSet, type PlannedTable, RAW, tableOf } from "./nft-table.ts";

export const DROP_PLAINTEXT_TABLE_NAME = "skein-sealed";
/** How long it is remembered who sent in clear. */
const REMEMBERED = "1h";

/** Numbers of networks, by how they are encrypted. What WireGuard carries does not pass here (`wireguard.ts`). */
export function dropPlaintextTable(
  dataPathPort: number,
  esp: readonly number[],
  wireguard: readonly number[] = [],
): PlannedTable {
  const rules = (of: readonly number[], ...then: string[]) => {
    const ours = `udp dport ${dataPathPort} @th,96,24 { ${[...of].sort((a, b) => a - b).join(", ")} }`;
    return of.length === 0 ? [] : then.map((rest) => `${ours} ${rest}`);
  };
  const refuse = "counter name refused jump refuse";
  const senders = (family: 4 | 6) =>
    filledSet(`clear${family}`, `ipv${family}_addr`, "size 1024", "flags dynamic,timeout", `timeout ${REMEMBERED}`);
  return tableOf("inet", DROP_PLAINTEXT_TABLE_NAME, [
    counter("refused"),
    counter("blocked"),
    senders(4),
    senders(6),
    chain("refuse", ["update @clear4 { ip saddr counter }", "update @clear6 { ip6 saddr counter }", "drop"]),
    baseChain("input", "filter", "input", RAW, [
      ...rules(esp, `ipsec in reqid ${REQID} accept`, refuse),
      ...rules(wireguard, refuse),
    ]),
    baseChain("output", "filter", "output", RAW, [
      ...rules(esp, "rt ipsec missing counter name blocked drop"),
      ...rules(wireguard, "counter name blocked drop"),
      ...(esp.length > 0 ? noRefusals(dataPathPort) : []),
    ]),
  ]);
}

/**
 * Where no tunnel takes a packet, or a firewall rejects it, the kernel tells its sender so and quotes it: decrypted, and in clear.
 * Offsets are bits behind ICMP's beginning, to the protocol and the destination port of what is quoted.
 */
const noRefusals = (port: number): string[] => [
  `icmp type destination-unreachable icmp code != frag-needed @th,136,8 17 @th,240,16 ${port} drop`,
  `icmpv6 type destination-unreachable @th,112,8 17 @th,400,16 ${port} drop`,
];

/** Should a container lose its device on an encrypted network, what it sends there would take its default route, by `egressRoute`. */
export function keptInTable(subnets: readonly Subnet[], wayOut: string): PlannedTable {
  const rules = subnets.map(
    (subnet) =>
      `oifname ${JSON.stringify(wayOut)} ${subnet.family === 6 ? "ip6" : "ip"} daddr ${formatSubnet(subnet)} drop`,
  );
  return tableOf("inet", DROP_PLAINTEXT_TABLE_NAME, [baseChain("postrouting", "filter", "postrouting", FILTER, rules)]);
}
