/**
 * Plans IPsec for encrypted overlays, compatibly with Docker: ESP around the whole VXLAN datagram, with keys derived
 * from the swarm's key ring and the two hosts' data path addresses. Pure.
 *
 * The design fails closed. VXLAN devices of encrypted networks use a dedicated source port range, and a catch-all
 * policy drops everything from that range that no per-host policy encrypts. This depends on no fwmark, firewall rule or
 * host list. `drop-plaintext.ts` filters inbound traffic, checks outbound traffic a second time, and keeps local
 * programs out of that range.
 */

import { toBytes } from "../../kernel/sockets/inet.ts";
import type { PortRange, XfrmPolicy, XfrmState } from "../../kernel/types.ts";
import type { ClusterNetworking } from "../types.ts";

/** Identifies Skein's states and policies ("skn"). Docker uses another reqid and clears its own entries at startup. */
export const REQID = 0x736b6e;

/** The source ports of encrypted tunnels: those whose upper six bits match 61440. */
export const encryptedPorts = { value: 61440, mask: 0xfc00 } as const;
export const encryptedSources: PortRange = { from: 61440, to: 62464 };
/** The source ports of other tunnels: the kernel's default range, unless `ip_local_port_range` was widened. */
export const plainSources: PortRange = { from: 32768, to: 61000 };

const priorities = { host: 0, seal: 1 } as const;

export interface IpsecKey {
  readonly key: Uint8Array;
  readonly lamportTime: bigint;
}

export type PlannedState = Pick<XfrmState, "src" | "dst" | "spi"> & { readonly key: Buffer };

export interface PlannedIpsec {
  /** The catch-all policy that drops plaintext. */
  readonly seal: XfrmPolicy;
  /**
   * The states and policies for the other hosts. While the keys are unknown this is undefined, and existing entries
   * stay.
   */
  readonly hosts: PlannedHosts | undefined;
}

export interface PlannedHosts {
  /** The security associations, keyed by `stateId`. */
  readonly states: ReadonlyMap<string, PlannedState>;
  /** The security policies, keyed by `policyId`. */
  readonly policies: ReadonlyMap<string, XfrmPolicy>;
  /** For each outbound state, the substitute that is used while it is recreated. */
  readonly standIns: ReadonlyMap<string, PlannedState>;
  /** Hosts whose SPI collides with another host's, so that the kernel could not distinguish them. */
  readonly colliding: readonly string[];
}

export const stateId = ({ dst, spi }: Pick<XfrmState, "dst" | "spi">): string => `${dst} ${spi}`;
export const policyId = ({ src, dst, port, sources }: XfrmPolicy): string =>
  `${src} ${dst} ${port} ${sources.value}/${sources.mask}`;

const sixteen = (address: string): Buffer => {
  const bytes = toBytes(address);
  return bytes.length === 16 ? bytes : Buffer.concat([Buffer.from("00000000000000000000ffff", "hex"), bytes]);
};

/** Derives an SPI as Docker does: FNV-1a over both addresses, with the key's Lamport time in between. */
export function spiOf(src: string, dst: string, lamportTime: bigint): number {
  const tag = Buffer.alloc(4);
  tag.writeUInt32BE(Number(BigInt.asUintN(32, lamportTime)));
  let hash = 0x811c9dc5;
  for (const byte of Buffer.concat([sixteen(src), tag, sixteen(dst)])) hash = Math.imul(hash ^ byte, 0x01000193);
  return hash >>> 0;
}

function stateOf(src: string, dst: string, { key, lamportTime }: IpsecKey): PlannedState {
  const spi = spiOf(src, dst, lamportTime);
  const salt = Buffer.alloc(4);
  salt.writeUInt32BE(spi);
  return { src, dst, spi, key: Buffer.concat([key, salt]) };
}

/** Sorts keys oldest first. Nodes send with the middle one of three and receive with all. */
export const sorted = (keys: readonly IpsecKey[]): IpsecKey[] =>
  [...keys].sort((a, b) => (a.lamportTime < b.lamportTime ? -1 : 1));

export const sendingKey = (ring: readonly IpsecKey[]): IpsecKey | undefined => ring[1] ?? ring[0];

/** The states and policy for one remote host. */
interface HostPlan {
  readonly inbound: readonly (readonly [string, PlannedState])[];
  readonly outbound: readonly [string, PlannedState];
  readonly standIn: PlannedState;
  readonly policy: readonly [string, XfrmPolicy];
}

/** A cache of host plans for the same local address and keys, so that adding one host among a thousand is cheap. */
export type KnownHosts = Map<string, HostPlan>;

/**
 * Plans the host's IPsec. `hosts` lists the data path addresses of the hosts that share an encrypted network with it.
 */
export function planIpsec(
  { dataPathAddress: own, dataPathPort: port }: Pick<ClusterNetworking, "dataPathAddress" | "dataPathPort">,
  keys: readonly IpsecKey[],
  hosts: readonly string[],
  known: KnownHosts = new Map(),
): PlannedIpsec {
  const common = { src: own, port, sources: encryptedPorts } as const;
  const seal: XfrmPolicy = { ...common, dst: "any", priority: priorities.seal, action: "block" };
  const ring = sorted(keys);
  const sending = sendingKey(ring);
  const spare = ring[0];
  if (!sending || !spare) return { seal, hosts: undefined };
  const named = (state: PlannedState) => [stateId(state), state] as const;
  const planOf = (host: string): HostPlan => {
    const outbound = stateOf(own, host, sending);
    const action = { spi: outbound.spi, reqid: REQID };
    const policy: XfrmPolicy = { ...common, dst: host, priority: priorities.host, action };
    return {
      inbound: ring.map((key) => named(stateOf(host, own, key))),
      outbound: named(outbound),
      standIn: stateOf(own, host, spare),
      policy: [policyId(policy), policy],
    };
  };
  const states = new Map<string, PlannedState>();
  const standIns = new Map<string, PlannedState>();
  const policies = new Map<string, XfrmPolicy>();
  const colliding: string[] = [];
  const family = own.includes(":");
  for (const host of hosts) {
    if (host === own || host.includes(":") !== family) continue;
    const plan = known.get(host) ?? planOf(host);
    known.set(host, plan);
    const { inbound, outbound, standIn, policy } = plan;
    if (inbound.some(([id]) => states.has(id))) {
      colliding.push(host);
      continue;
    }
    for (const [id, state] of inbound) states.set(id, state);
    states.set(...outbound);
    standIns.set(outbound[0], standIn);
    policies.set(...policy);
  }
  return { seal, hosts: { states, policies, standIns, colliding } };
}
