/**
 * Plans WireGuard for overlay networks. Each host has one device, alone in its own namespace (`wireguard-netns.ts`).
 * Its encrypted packets leave from the host's namespace, where it was created. The networks' VXLAN tunnels are created
 * in the WireGuard namespace, so they cannot send plaintext, whatever happens to the firewall, the routes or the
 * device. Plaintext VXLAN that reaches the host finds no tunnel for these networks.
 *
 * Inside the tunnel each host has an address derived from its public key, and WireGuard accepts that source only with
 * that key. `nat.ts` adds the paths to hosts behind NAT. Pure.
 */
import { createHash } from "node:crypto";
import { fromBytes, ipv6Bytes } from "../../base/net/ip-bytes.ts";
import type { WireguardPeer } from "../../kernel/types.ts";
import type { WireguardHost } from "../types.ts";

export { WIREGUARD_PORT } from "../../base/net/port-probe.ts";

/** The namespace's key, and the name of its pin. */
export const WIREGUARD_KEY = "wireguard";
export const DEVICE_NAME = "wg0";
/** A unique local prefix (RFC 4193) that is routed only into the device. */
const net = Buffer.from("fd736b6e7767", "hex");
export const INSIDE_PREFIX = 48;
/** The keepalive interval in seconds, after which a firewall or NAT may have expired the flow. */
const KEEPALIVE = 25;
/** Seconds after a handshake within which a peer with traffic is certain to have rekeyed. */
const ALIVE = 275;

export type HostEndpoint = NonNullable<WireguardPeer["endpoint"]>;

export interface WireguardKey {
  readonly private: Buffer;
  /** The public key in base64. */
  readonly public: string;
}

export interface PlannedPeer extends Pick<WireguardPeer, "publicKey" | "endpoint" | "keepalive" | "addresses"> {
  /** The endpoint is only the first one. The peer's packets and the probes of `nat.ts` change it. */
  readonly isRoaming?: boolean;
}

export interface PlannedWireguard {
  readonly device: string;
  readonly key: WireguardKey;
  readonly port: number;
  /** The peers, keyed by public key. */
  readonly peers: ReadonlyMap<string, PlannedPeer>;
}

const digestOf = (publicKey: string): Buffer => createHash("sha256").update(Buffer.from(publicKey, "base64")).digest();

/**
 * Each relay has a unique local prefix of its own, in which it stands in for all other hosts. WireGuard accepts a source
 * address from one peer only, so moving a host's address to the relay would need both ends to switch together.
 */
const prefixOf = (relay: string): Buffer =>
  relay === "" ? net : Buffer.concat([net.subarray(0, 1), digestOf(relay).subarray(-5)]);

/** The first address of a relay's prefix or, without a relay, of the hosts' own. */
export const insideNetwork = (relay = ""): string => fromBytes(Buffer.concat([prefixOf(relay)], 16));

/** Derives a host's address inside the tunnel. `relay` is the public key of the manager through which it is reached. */
export const insideAddress = (publicKey: string, relay = ""): string =>
  fromBytes(Buffer.concat([prefixOf(relay), digestOf(publicKey).subarray(0, 10)]));

/** Converts an address in a relay's prefix to the host's own. */
export const withoutRelay = (address: string): string =>
  fromBytes(Buffer.concat([net, ipv6Bytes(address).subarray(net.length)]));

export const isHostBehindNat = (host: WireguardHost | undefined): boolean => host?.lanAddress !== undefined;

/**
 * Returns the endpoints at which `self` tries a host: its data path address or, behind NAT, its LAN address, and the
 * address that the managers see. A host that is reachable itself waits for one behind NAT to send first.
 */
export function wireguardEndpoints(host: WireguardHost, self?: WireguardHost): HostEndpoint[] {
  const { address, seen, port, lanAddress, seenPort = port } = host;
  if (lanAddress === undefined)
    return [...new Set([address, seen])].filter(Boolean).map((candidate) => ({ address: candidate, port }));
  if (!self || !isHostBehindNat(self)) return [];
  const onLan = lanAddress === self.lanAddress ? [] : [{ address: lanAddress, port }];
  const atRouter = seen === "" ? [] : [{ address: seen, port: seenPort }];
  return seen === self.seen ? [...onLan, ...atRouter] : [...atRouter, ...onLan];
}

export const hasRecentHandshake = ({ handshake }: Pick<WireguardPeer, "handshake">, nowMs: number): boolean =>
  handshake * 1000 > nowMs - ALIVE * 1000;

export const sameEndpoint = (a: HostEndpoint | undefined, b: HostEndpoint | undefined): boolean =>
  a?.address === b?.address && a?.port === b?.port;

/**
 * Chooses a peer's next endpoint. A responsive peer stays at the endpoint from which it last sent. A peer that has not
 * responded since the last check moves to its next candidate.
 */
export function nextEndpoint(
  candidates: readonly HostEndpoint[],
  peer: WireguardPeer,
  before: Pick<WireguardPeer, "sent" | "received"> | undefined,
  nowMs: number,
): HostEndpoint | undefined {
  const { endpoint } = peer;
  if (hasRecentHandshake(peer, nowMs) && endpoint) return endpoint;
  const unanswered = before !== undefined && peer.sent > before.sent && peer.received === before.received;
  if (!unanswered && endpoint) return endpoint;
  const at = candidates.findIndex((candidate) => sameEndpoint(candidate, endpoint));
  return candidates[(at + 1) % candidates.length];
}

export interface WireguardInputs {
  readonly key: WireguardKey;
  /** All swarm hosts that have a key, including this one. */
  readonly hosts: readonly WireguardHost[];
  /** Endpoints that differ from the first candidate, by public key. */
  readonly endpoints: ReadonlyMap<string, HostEndpoint>;
  /** Addresses inside the tunnel, by data path address. */
  readonly inside: ReadonlyMap<string, string>;
  /** This host is behind NAT and sends keepalives. */
  readonly translated: boolean;
  /** Set if gossip with some hosts travels in the tunnel. */
  readonly tunnelled?: TunnelledAddresses | undefined;
}

export interface TunnelledAddresses {
  /** By gossip address: the address inside the tunnel on the path in use. */
  readonly inside: ReadonlyMap<string, string>;
  /** Gossip addresses, by the hosts' own addresses inside the tunnel. */
  readonly outside: ReadonlyMap<string, string>;
}

/** Returns the peers by public key: all hosts except this one. */
export function peersOf({
  key,
  hosts,
  endpoints,
  translated,
}: Omit<WireguardInputs, "inside">): ReadonlyMap<string, PlannedPeer> {
  const peers = new Map<string, PlannedPeer>();
  const self = hosts.find(({ publicKey }) => publicKey === key.public);
  for (const host of hosts) {
    const { publicKey } = host;
    if (publicKey === key.public) continue;
    const endpoint = endpoints.get(publicKey) ?? wireguardEndpoints(host, self)[0];
    const keepalive = translated ? KEEPALIVE : 0;
    const relayed = host.isManager ? [`${insideNetwork(publicKey)}/${INSIDE_PREFIX}`] : [];
    const addresses = [insideAddress(publicKey), ...relayed];
    const isRoaming = isHostBehindNat(self) || isHostBehindNat(host);
    peers.set(publicKey, { publicKey, endpoint, keepalive, addresses, ...(isRoaming && { isRoaming }) });
  }
  return peers;
}
