/** The address blocks from which a host's own networks take their subnets. */

/** An address block that is split into subnets with prefix length `size`. */
export interface AddressPoolBlock {
  readonly base: string;
  readonly size: number;
}

/** Docker's defaults for local networks, the first of them docker0's. */
export const defaultLocalPools: readonly AddressPoolBlock[] = [
  { base: "172.17.0.0/16", size: 16 },
  { base: "172.18.0.0/16", size: 16 },
  { base: "172.19.0.0/16", size: 16 },
  { base: "172.20.0.0/14", size: 16 },
  { base: "172.24.0.0/14", size: 16 },
  { base: "172.28.0.0/14", size: 16 },
  { base: "192.168.0.0/16", size: 20 },
];
