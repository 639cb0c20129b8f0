/** The destinations of `to` labels: subnets, DNS names and `internet`. */
import { contains, type Ip, parseCidr, parseIp, type Subnet, subnetOf } from "../net/address.ts";

export type PolicyDestination =
  | { readonly kind: "subnet"; readonly subnet: Subnet }
  /** In lower case, without a final dot. `*.example.com` matches subdomains at any depth. */
  | { readonly kind: "name"; readonly pattern: string }
  | { readonly kind: "internet" };

/** The subnets that the destination `internet` excludes, besides the host's own addresses. They do not overlap. */
export const nonPublicSubnets: readonly Subnet[] = [
  "0.0.0.0/8",
  "10.0.0.0/8",
  // Shared address space (RFC 6598), used by VPNs and by some clouds' metadata services.
  "100.64.0.0/10",
  "127.0.0.0/8",
  "169.254.0.0/16",
  "172.16.0.0/12",
  "192.0.0.0/24",
  "192.168.0.0/16",
  // Multicast, reserved and broadcast.
  "224.0.0.0/3",
  // Everything outside global unicast (2000::/3), including unique local, link-local and NAT64 addresses.
  "::/3",
  "4000::/2",
  "8000::/1",
].flatMap((text) => parseCidr(text)?.subnet ?? []);

export const isPublic = (ip: Ip): boolean => !nonPublicSubnets.some((subnet) => contains(subnet, ip));

export function isPublicAddress(address: string): boolean {
  const ip = parseIp(address);
  return ip !== undefined && isPublic(ip);
}

export const canonicalName = (name: string): string => name.toLowerCase().replace(/\.$/, "");

/** The last label starts with a letter, so that a mistyped address is not taken for a name. */
export const isDnsName = (name: string): boolean =>
  name.length <= 253 && /^(?:[a-z0-9_][a-z0-9_-]{0,62}\.)*[a-z][a-z0-9-]{0,62}$/.test(name);

/** `name` must be canonical. */
export const matchesName = (pattern: string, name: string): boolean =>
  pattern.startsWith("*.") ? name.endsWith(pattern.slice(1)) : name === pattern;

export function parseDestination(text: string): PolicyDestination | undefined {
  if (text === "internet") return { kind: "internet" };
  const ip = parseIp(text);
  const subnet = ip ? subnetOf(ip, ip.family === 4 ? 32 : 128) : parseCidr(text)?.subnet;
  if (subnet) return { kind: "subnet", subnet };
  const pattern = canonicalName(text);
  // A word without a dot is more likely a service or a misspelt keyword than a DNS name.
  return pattern.includes(".") && isDnsName(pattern.replace(/^\*\./, "")) ? { kind: "name", pattern } : undefined;
}
