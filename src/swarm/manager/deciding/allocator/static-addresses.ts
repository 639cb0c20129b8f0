/**
 * Validates addresses requested with `docker run --ip`. An address that can never be assigned is rejected immediately;
 * a request for one that another container uses waits.
 */
import type { Network } from "#proto/docker/swarmkit/objects_pb.js";
import {
  contains,
  formatIp,
  formatSubnet,
  type Ip,
  lastOf,
  parseIp,
  parseIpv4,
  parseIpv4Subnet,
  plainIp,
  sizeOf,
  type Subnet,
} from "../../../../base/net/address.ts";
import { type DualStack, toIpv4, toIpv6 } from "../../../../base/net/dual-stack.ts";
import { networkDualStack } from "./ipv6.ts";

/** Returns Docker's error for invalid static addresses. `taken` means that the network itself reserves the address. */
export function staticAddressProblem(
  network: Network,
  addresses: readonly string[],
): { readonly taken: boolean; readonly message: string } | undefined {
  const dual = networkDualStack(network);
  const unpaired = dual && twinProblem(dual, addresses.map(plainIp));
  if (unpaired) return { taken: false, message: unpaired };
  for (const address of addresses) {
    const ipv4 = address.includes(":") ? dual && toIpv4(dual, plainIp(address)) : plainIp(address);
    const ip = ipv4 === undefined ? undefined : parseIpv4(ipv4);
    const config = network.ipam?.configs.find(({ subnet }) => {
      const parsed = parseIpv4Subnet(subnet);
      return ip !== undefined && parsed !== undefined && contains(parsed, ip);
    });
    const subnet = config && parseIpv4Subnet(config.subnet);
    if (ip === undefined || !subnet) {
      const message = `Invalid address ${plainIp(address)}: It does not belong to any of this network's subnets`;
      return { taken: false, message };
    }
    const own = [config.gateway, ...Object.values(config.reserved)].map((reserved) => parseIpv4(reserved)?.value);
    if (own.includes(ip.value) || isEdge(subnet, ip)) return { taken: true, message: "Address already in use" };
  }
  return undefined;
}

/**
 * Checks that an address in the IPv6 subnet has an IPv4 counterpart, and that it matches the requested IPv4 address.
 */
function twinProblem(dual: DualStack, addresses: readonly string[]): string | undefined {
  const ipv6 = addresses.find((address) => address.includes(":")) ?? "";
  const ip = parseIp(ipv6);
  if (!ip || !contains(dual.v6, ip)) return undefined;
  const rule = `Invalid address ${ipv6}: on an overlay network both addresses of a container have the same host part`;
  const twin = toIpv4(dual, ipv6);
  const ipv4 = addresses.find((address) => toIpv6(dual, address) !== undefined);
  if (ipv4 !== undefined) return ipv4 === twin ? undefined : `${rule}, so ${ipv4} goes with ${toIpv6(dual, ipv4)}`;
  if (twin !== undefined) return undefined;
  const [first, last] = [0n, sizeOf(dual.v4) - 1n].map((part) =>
    formatIp({ family: 6, value: dual.within.base + part }),
  );
  return `${rule}, so ${formatSubnet(dual.v4)} goes with ${first} to ${last}`;
}

/** Whether this is the subnet's network or broadcast address. */
const isEdge = (subnet: Subnet, { value }: Ip): boolean => value === subnet.base || value === lastOf(subnet);
