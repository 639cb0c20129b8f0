/** Decides whose forwarding headers the proxy believes. Pure. */
import type { Network } from "#proto/docker/swarmkit/objects_pb.js";
import { containsSubnet, formatSubnet, parseCidr, parseIp, type Subnet, subnetOf } from "../../base/net/address.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { isProxyNetwork } from "../../base/net/https-labels.ts";
import { isIngress } from "../specs/ingress.ts";
import type { ControlApi } from "../types.ts";

/** The addresses from which the swarm's containers, and all masqueraded clients, reach the proxy. */
export interface SwarmAddresses {
  readonly nodes: readonly string[];
  readonly ingress: readonly string[];
  readonly proxyNetwork: readonly string[];
}

const subnetsIn = (networks: readonly Network[]): string[] =>
  networks.flatMap(({ ipam }) => ipam?.configs.map(({ subnet }) => subnet) ?? []);

export const swarmAddresses = (swarm: Pick<ControlApi, "nodes" | "networks">): SwarmAddresses => ({
  nodes: swarm
    .nodes()
    .flatMap(({ status, managerStatus }) => [status?.addr ?? "", splitHostPort(managerStatus?.addr ?? "")?.host ?? ""]),
  ingress: subnetsIn(swarm.networks().filter(isIngress)),
  proxyNetwork: subnetsIn(swarm.networks().filter(({ spec }) => isProxyNetwork(spec?.annotations?.labels))),
});

function asSubnet(text: string): Subnet[] {
  const ip = parseIp(text);
  const subnet = ip ? subnetOf(ip, ip.family === 4 ? 32 : 128) : parseCidr(text)?.subnet;
  return subnet ? [subnet] : [];
}

/** The lines of a map in which the longest prefix wins. A range does not include the swarm's own addresses. */
export function trustMap(
  trustedProxies: readonly string[],
  { nodes, ingress, proxyNetwork }: SwarmAddresses,
): string[] {
  const trusted = trustedProxies.flatMap(asSubnet);
  const excluded = [...nodes, ...ingress, ...proxyNetwork]
    .flatMap(asSubnet)
    .filter((own) => trusted.some((range) => containsSubnet(range, own)));
  const verdicts = new Map([
    ...excluded.map((subnet) => [formatSubnet(subnet), "no"] as const),
    ...trusted.map((subnet) => [formatSubnet(subnet), "yes"] as const),
  ]);
  return [...verdicts].map((entry) => entry.join(" ")).sort();
}
