/** Addresses as memberlist writes them: 4 raw bytes for IPv4, 16 for IPv6. */
import { isIPv4 } from "node:net";
import { splitHostPort } from "../../base/net/host-port.ts";
import { canonicalIp } from "../../base/net/address.ts";
import { fromBytes, ipv4Bytes, ipv6Bytes } from "../../base/net/ip-bytes.ts";

/** Converts an IP address to bytes. Throws RangeError if the text is not an address. */
export function addressBytes(text: string): Buffer {
  const address = canonicalIp(text.replace(/%.*/, ""));
  if (!address) throw new RangeError(`gossip: not an IP address: ${text}`);
  return isIPv4(address) ? ipv4Bytes(address) : ipv6Bytes(address);
}

/** Converts bytes to an IP address, or undefined if the length is wrong. An IPv4-mapped address becomes plain IPv4. */
export function addressText(bytes: Uint8Array): string | undefined {
  if (bytes.length !== 4 && bytes.length !== 16) return undefined;
  const text = fromBytes(Buffer.from(bytes));
  return bytes.length === 4 ? text : canonicalIp(text);
}

/** Splits "host", "host:port" or "[v6]:port". */
export function hostPort(text: string, defaultPort: number): { host: string; port: number } {
  const address = splitHostPort(text);
  return address?.host ? { host: address.host, port: address.port ?? defaultPort } : { host: text, port: defaultPort };
}
