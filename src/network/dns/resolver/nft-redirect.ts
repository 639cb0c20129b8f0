/**
 * The sandbox's own table for DNS. A container's question to 127.0.0.11 port 53 goes to the port on which the resolver
 * really listens (53 itself stays free for a name server in the container), and the answer comes from port 53.
 *
 * The ports are written over where the loopback device receives a packet. So no connection is tracked for it, and what
 * the container sends and gets by its other devices meets no rule. A price: while no daemon runs, a question over UDP
 * waits for its client's patience instead of being refused.
 *
 * Kernels without that hook translate connections.
 */
import { memoize } from "../../../base/collections/memo.ts";
import { baseChain, DSTNAT, FILTER, type PlannedTable, replaceScript, SRCNAT, tableOf } from "../../plan/nft-table.ts";
import type { ResolverPorts } from "../../state.ts";

export const RESOLVER_ADDRESS = "127.0.0.11";
const NAME = "skein-dns";

export const resolverTable = memoize(({ udp, tcp }: ResolverPorts): PlannedTable => {
  const ports = Object.entries({ udp, tcp });
  const arriving = baseChain("arriving", "filter", 'ingress device "lo"', FILTER, [
    ...ports.map(([word, port]) => `ip daddr ${RESOLVER_ADDRESS} ${word} dport 53 ${word} dport set ${port}`),
    ...ports.map(([word, port]) => `ip saddr ${RESOLVER_ADDRESS} ${word} sport ${port} ${word} sport set 53`),
  ]);
  return tableOf("netdev", NAME, [arriving], { supersedes: `ip ${NAME}` });
});

export function translatingTable({ udp, tcp }: ResolverPorts): PlannedTable {
  const to = (port: number) => `${RESOLVER_ADDRESS}:${port}`;
  return tableOf("ip", NAME, [
    baseChain("output", "nat", "output", DSTNAT, [
      `ip daddr ${RESOLVER_ADDRESS} udp dport 53 dnat to ${to(udp)}`,
      `ip daddr ${RESOLVER_ADDRESS} tcp dport 53 dnat to ${to(tcp)}`,
    ]),
    baseChain("postrouting", "nat", "postrouting", SRCNAT, [
      `ip saddr ${RESOLVER_ADDRESS} udp sport ${udp} snat to ${to(53)}`,
      `ip saddr ${RESOLVER_ADDRESS} tcp sport ${tcp} snat to ${to(53)}`,
    ]),
  ]);
}

/** The same as a script that puts it in place, whatever was there. */
export function nftTable(ports: ResolverPorts): string {
  return replaceScript(resolverTable(ports));
}
