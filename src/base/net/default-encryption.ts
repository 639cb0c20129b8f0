/** The names and the first choice of a swarm's default encryption. Pure. */
import { isPublic } from "../policy/destinations.ts";
import { canonicalIp, contains, parseCidr, parseIp } from "./address.ts";

export const defaultEncryptions = ["wireguard", "none"] as const;
export type DefaultEncryption = (typeof defaultEncryptions)[number];

export const isDefaultEncryption = (text: string): text is DefaultEncryption =>
  defaultEncryptions.some((name) => name === text);

/** With the value `false`, this option exempts a network from the default. */
export const OPT_OUT_OPTION = "skein.encrypted";
export const ENCRYPTION_SETTING = "swarm-default-encryption";
export const ENCRYPTION_PATH = "/skein/v1/swarm/encryption";

export interface SwarmEncryption {
  readonly default: DefaultEncryption;
  /** The names of the overlay networks that are not encrypted. */
  readonly unencrypted: readonly string[];
}

/** The ranges for documentation and benchmarks (RFC 5737, 2544, 3849, 9637), which the internet does not route. */
const exampleSubnets = [
  "192.0.2.0/24",
  "198.51.100.0/24",
  "203.0.113.0/24",
  "198.18.0.0/15",
  "2001:db8::/32",
  "3fff::/20",
].flatMap((text) => parseCidr(text)?.subnet ?? []);

interface AddressedInterface {
  readonly name: string;
  /** The kind of link, as rtnetlink names it. */
  readonly kind: string;
  readonly addresses: readonly string[];
}

export const isEncryptedInterface = ({ name, kind }: Pick<AddressedInterface, "name" | "kind">): boolean =>
  kind === "wireguard" || /^tailscale\d*$/.test(name);

/**
 * The default of a swarm that `swarm init` creates with this data path address, unless the user has chosen one.
 * `interfaces` are the host's. Traffic over WireGuard or Tailscale is not encrypted twice.
 */
export function encryptionForAddress(
  address: string,
  interfaces: readonly AddressedInterface[] = [],
): DefaultEncryption {
  const own = canonicalIp(address) ?? address;
  if (interfaces.some((found) => found.addresses.includes(own) && isEncryptedInterface(found))) return "none";
  const ip = parseIp(address);
  return ip && isPublic(ip) && !exampleSubnets.some((subnet) => contains(subnet, ip)) ? "wireguard" : "none";
}
