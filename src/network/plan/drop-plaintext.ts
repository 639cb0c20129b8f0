/**
 * Table `inet skein-sealed` drops plaintext packets of encrypted networks: on input, and on output in case the policy
 * of `ipsec.ts` is missing. It matches the VNI in the VXLAN header, which follows the UDP header. It has its own base
 * chains, so no other `accept` can bypass it. Containers have a table of the same name for packets that never reach the
 * tunnel.
 */
import { formatSubnet, type Subnet } from "../../base/net/address.ts";
import { encryptedSources, REQID } from "./ipsec.ts";
import { baseChain, chain, FILTER, filledSet, nftCounter, type PlannedTable, RAW, tableOf } from "./nft-table.ts";

export const DROP_PLAINTEXT_TABLE_NAME = "skein-sealed";
/** How long senders of plaintext are remembered. */
const SENDER_TTL = "1h";

/**
 * Builds the host's table from the VNIs of the networks that use ESP and WireGuard. Traffic inside WireGuard does not
 * pass this table (`wireguard.ts`), so any packet here with such a VNI is plaintext.
 */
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
    filledSet(`clear${family}`, `ipv${family}_addr`, "size 1024", "flags dynamic,timeout", `timeout ${SENDER_TTL}`);
  return tableOf("inet", DROP_PLAINTEXT_TABLE_NAME, [
    nftCounter("refused"),
    nftCounter("blocked"),
    senders(4),
    senders(6),
    chain("refuse", ["update @clear4 { ip saddr counter }", "update @clear6 { ip6 saddr counter }", "drop"]),
    baseChain("input", "filter", "input", RAW, [
      ...rules(esp, `ipsec in reqid ${REQID} accept`, refuse),
      ...rules(wireguard, refuse),
    ]),
    baseChain("output", "filter", "output", RAW, [
      ...(esp.length > 0 ? [dropForged(dataPathPort)] : []),
      ...rules(esp, "rt ipsec missing counter name blocked drop"),
      ...rules(wireguard, "counter name blocked drop"),
      ...(esp.length > 0 ? dropIcmpErrors(dataPathPort) : []),
    ]),
  ]);
}

/**
 * IPsec selects packets by their ports, which any local user can bind, so it would encrypt a forged frame. `meta skuid`
 * matches only the packets of a program's socket in this namespace. A tunnel's packet has the socket of the frame that
 * it carries, so the host's own programs must not use the ingress veth of such a network (balancer/mesh-host.ts).
 *
 * The rule ignores the payload: one send can become several datagrams (UDP_SEGMENT), of which it sees only the first.
 */
const dropForged = (port: number): string =>
  `udp dport ${port} udp sport ${encryptedSources.from}-${encryptedSources.to - 1} meta skuid 0-4294967294 drop`;

/**
 * Drops ICMP errors about the data path port. If no tunnel accepts a packet or a firewall rejects it, the kernel's ICMP
 * error would quote the decrypted packet in plaintext. The offsets are in bits from the start of the ICMP header, to
 * the quoted protocol and destination port.
 */
const dropIcmpErrors = (port: number): string[] => [
  `icmp type destination-unreachable icmp code != frag-needed @th,136,8 17 @th,240,16 ${port} drop`,
  `icmpv6 type destination-unreachable @th,112,8 17 @th,400,16 ${port} drop`,
];

/**
 * Keeps traffic for an encrypted network from leaking through the default route (`egressRoute`) if the container loses
 * its interface on that network.
 */
export function leakGuardTable(subnets: readonly Subnet[], egressDevice: string): PlannedTable {
  const rules = subnets.map(
    (subnet) =>
      `oifname ${JSON.stringify(egressDevice)} ${subnet.family === 6 ? "ip6" : "ip"} daddr ${formatSubnet(subnet)} drop`,
  );
  return tableOf("inet", DROP_PLAINTEXT_TABLE_NAME, [baseChain("postrouting", "filter", "postrouting", FILTER, rules)]);
}
