/** IPv6 subnet allocation for swarm networks. Addresses are derived from the IPv4 ones by `base/net/dual-stack.ts`. */
import { createHash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { Network } from "#proto/docker/swarmkit/objects_pb.js";
import { type IPAMConfig, IPAMConfig_AddressFamily, IPAMConfigSchema } from "#proto/docker/swarmkit/types_pb.js";
import { formatSubnet, parseCidr } from "../../../../base/net/address.ts";
import { type DualStack, dualStackOf, toIpv6 } from "../../../../base/net/dual-stack.ts";

export const isIpv6Config = ({ subnet }: Pick<IPAMConfig, "subnet">): boolean => subnet.includes(":");

/** Returns undefined for IPv4-only networks. */
export function networkDualStack(network: Pick<Network, "spec" | "ipam">): DualStack | undefined {
  if (!network.spec?.ipv6Enabled) return undefined;
  const pools = network.ipam?.configs ?? [];
  return dualStackOf(pools.map(({ subnet, range }) => ({ subnet, ...(range && { ipRange: range }) })));
}

/** The IPv6 "ip/prefix" that corresponds to an IPv4 address of this network; empty if there is none. */
export function ipv6Twin(network: Network, ipv4: string): string[] {
  const dual = networkDualStack(network);
  const twin = dual && toIpv6(dual, ipv4);
  return twin === undefined || dual === undefined ? [] : [`${twin}/${dual.v6.prefix}`];
}

/**
 * Plans the network's IPv6 subnet: the requested one, or a unique local subnet (RFC 4193) derived from the swarm's id
 * and the network's VNI. The gateway defaults to the IPv6 counterpart of the IPv4 gateway.
 */
export function planIpv6(requested: IPAMConfig | undefined, ipv4: IPAMConfig, seed: string, vni: number): IPAMConfig {
  const subnet = parseCidr(requested?.subnet || uniqueLocal(seed, vni))?.subnet;
  if (!subnet) throw new Error(`invalid subnet ${requested?.subnet}`);
  const text = formatSubnet(subnet);
  const dual = dualStackOf([
    { subnet: ipv4.subnet },
    { subnet: text, ...(requested?.range && { ipRange: requested.range }) },
  ]);
  return create(IPAMConfigSchema, {
    family: requested?.subnet ? requested.family : IPAMConfig_AddressFamily.IPV6,
    subnet: text,
    range: requested?.range ?? "",
    gateway: requested?.gateway || ((dual && toIpv6(dual, ipv4.gateway)) ?? ""),
    reserved: requested?.reserved ?? {},
  });
}

/** The prefix fd, then 32 bits derived from the swarm and 24 bits of VNI. */
function uniqueLocal(seed: string, vni: number): string {
  const hex = createHash("sha256").update(seed).digest("hex").slice(0, 8) + vni.toString(16).padStart(6, "0");
  return `fd${hex.slice(0, 2)}:${hex.slice(2, 6)}:${hex.slice(6, 10)}:${hex.slice(10)}::/64`;
}
