/**
 * IPsec of encrypted overlay networks, as Docker's nodes speak it: ESP around the whole VXLAN datagram, its keys made of the
 * swarm's ring and the two hosts' data path addresses. Pure.
 *
 * Nothing leaves in clear, whatever else fails: VXLAN devices of encrypted networks send from source ports of their own, and
 * a policy drops everything from those ports that no other host's policy encrypts. It depends on no mark, no firewall
 * and no list of hosts. What comes in, and a second look at what goes out, is `drop-plaintext.ts`.
 */

import { toBytes } from "../../kernel/sockets/inet.ts";
import type { PortRange, XfrmPolicy, XfrmState } from "../../kernel/types.ts";
import type { ClusterNetworking } from "../types.ts";

/** What our states and policies are known by ("skn"). Docker clears its own, of another number, when it starts. */
export const REQID = 0x736b6e;

/** Source ports of encrypted networks' tunnels: what has 61440 in the upper six bits. */
export const encryptedPorts = { value: 61440, mask: 0xfc00 } as const;
export const encryptedSources: PortRange = { from: 61440, to: 62464 };
/** Those of the others: as the kernel would choose by itself, unless somebody widened `ip_local_port_range`. */
export const plainSources: PortRange = { from: 32768, to: 61000 };

const priorities = { host: 0, seal: 1 } as const;

export interface IpsecKey {
  readonly key: Uint8Array;
  readonly lamportTime: bigint;
}

export type PlannedState = Pick<XfrmState, "src" | "dst" | "spi"> & { readonly key: Buffer };

export interface PlannedIpsec {
  /** Drops what is not encrypted. */
  readonly seal: XfrmPolicy;
  /** Undefined while the keys are not known: what is there stays. */
  readonly hosts: PlannedHosts | undefined;
}

export interface PlannedHosts {
  /** By `stateId`. */
  readonly states: ReadonlyMap<string, PlannedState>;
  /** By `policyId`. */
  readonly policies: ReadonlyMap<string, XfrmPolicy>;
  /** For each sending state the one that stands in while it is made anew. */
  readonly standIns: ReadonlyMap<string, PlannedState>;
  /** Hosts whose SPI is another's, too: the kernel could not tell them apart. */
  readonly colliding: readonly string[];
}

export const stateId = ({ dst, spi }: Pick<XfrmState, "dst" | "spi">): string => `${dst} ${spi}`;
export const policyId = ({ src, dst, port, sources }: XfrmPolicy): string =>
  `${src} ${dst} ${port} ${sources.value}/${sources.mask}`;

const sixteen = (address: string): Buffer => {
  const bytes = toBytes(address);
  return bytes.length === 16 ? bytes : Buffer.concat([Buffer.from("00000000000000000000ffff", "hex"), bytes]);
};

/** FNV-1a over both addresses with the key's tag in between. */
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

/** Oldest first. Nodes send with the middle one of three and receive with all. */
export const sorted = (keys: readonly IpsecKey[]): IpsecKey[] =>
  [...keys].sort((a, b) => (a.lamportTime < b.lamportTime ? -1 : 1));

export const sendingKey = (ring: readonly IpsecKey[]): IpsecKey | undefined => ring[1] ?? ring[0];

/** What one other host needs. */
interface HostPlan {
  readonly inbound: readonly (readonly [string, PlannedState])[];
  readonly outbound: readonly [string, PlannedState];
  readonly standIn: PlannedState;
  readonly policy: readonly [string, XfrmPolicy];
}

/** Hosts that were planned before, for the same place and keys: with a thousand of them each new one costs its own share. */
export type KnownHosts = Map<string, HostPlan>;

/** `hosts`: data path addresses of the others that are on an encrypted network of this host. */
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
