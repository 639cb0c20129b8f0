/** Validates the address pools and VXLAN port of `swarm init`, with Docker's error messages. */
import { invalid } from "../../base/errors.ts";
import { overlaps, parseCidr, type Subnet } from "../../base/net/address.ts";

const DEFAULT_SUBNET_SIZE = 24;
const DEFAULT_DATA_PATH_PORT = 4789;

/** Throws when a pool is malformed, smaller than its subnets, or overlaps another. `size` 0 is the default of 24. */
export function checkAddressPools(pools: readonly string[], size: number): void {
  if (pools.length === 0) return;
  const subnetSize = size || DEFAULT_SUBNET_SIZE;
  if (subnetSize > 29) throw invalid(`subnet size is out of range: ${subnetSize}`);
  const seen = new Map<string, Subnet>();
  for (const text of pools) {
    const pool = parseCidr(text)?.subnet;
    if (!pool) throw invalid(`invalid base pool ${text}: invalid CIDR address: ${text}`);
    if (pool.family !== 4) throw invalid(`invalid base pool ${text}: only IPv4 pools are supported`);
    if (subnetSize < pool.prefix)
      throw invalid(`invalid CIDR: "${text}". Subnet size is too small for pool: ${subnetSize}`);
    const [other] = [...seen].find(([, subnet]) => overlaps(subnet, pool)) ?? [];
    if (other) throw invalid(`invalid CIDR: "${text}" overlaps with "${other}"`);
    seen.set(text, pool);
  }
}

/** The port to use; 0 is the default. */
export function checkDataPathPort(port: number): number {
  if (port === 0) return DEFAULT_DATA_PATH_PORT;
  if (!Number.isInteger(port) || port < 1024 || port > 49151) {
    throw invalid(`Datapath port number is not in valid range (1024-49151) : ${port}`);
  }
  return port;
}
