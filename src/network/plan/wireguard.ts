/**
 * Overlay networks by WireGuard. One device per host, alone in a namespace of its own (`wireguard-netns.ts`); its encrypted packets
 * leave by the host's namespace, where it was made. The tunnels of these networks are made in there, so that they have no
 * other way out than to be encrypted, whatever becomes of firewall, routes and device; and plain VXLAN that comes to
 * the host finds no tunnel of theirs.
 *
 * Inside, each host has an address that is made of its public key, and WireGuard takes packets with it by that key only. Pure.
 */
import { createHash } from "node:crypto";
import { fromBytes } from "../../base/net/ip-bytes.ts";
import type { WireguardPeer } from "../../kernel/types.ts";
import type { WireguardHost } from "../types.ts";

/** Key of its namespace, and the name under which that is pinned. */
export const WIREGUARD_KEY = "wireguard";
export const DEVICE_NAME = "wg0";
/** On which hosts listen, in UDP. */
export const WIREGUARD_PORT = 51872;
/** A private net (RFC 4193) that is routed nowhere but into the device. */
const net = Buffer.from("fd736b6e7767", "hex");
export const INSIDE_PREFIX = 48;
/** Seconds after which a firewall or a translation on the way may have forgotten us. */
const KEEPALIVE = 25;
/** Seconds after a handshake in which its keys, or the next ones, are surely in use where there is anything to send. */
const ALIVE = 275;

export type HostEndpoint = NonNullable<WireguardPeer["endpoint"]>;

export interface WireguardKey {
  readonly private: Buffer;
  /** In base64. */
  readonly public: string;
}

export type PlannedPeer = Pick<WireguardPeer, "publicKey" | "endpoint" | "keepalive" | "addresses">;

export interface PlannedWireguard {
  readonly device: string;
  readonly key: WireguardKey;
  readonly port: number;
  /** By public key. */
  readonly peers: ReadonlyMap<string, PlannedPeer>;
}

/** A host's address inside. */
export const insideAddress = (publicKey: string): string =>
  fromBytes(
    Buffer.concat([net, createHash("sha256").update(Buffer.from(publicKey, "base64")).digest().subarray(0, 10)]),
  );

/** Where a host may be reached: where its data path is said to be, and where the managers see it. */
export const endpointsOf = ({ address, seen, port }: WireguardHost): HostEndpoint[] =>
  [...new Set([address, seen])].filter((one) => one !== "").map((one) => ({ address: one, port }));

export const isAlive = ({ handshake }: Pick<WireguardPeer, "handshake">, nowMs: number): boolean =>
  handshake * 1000 > nowMs - ALIVE * 1000;

export const sameEndpoint = (a: HostEndpoint | undefined, b: HostEndpoint | undefined): boolean =>
  a?.address === b?.address && a?.port === b?.port;

/**
 * Where to look for a host from now on. One that is heard is where it was heard last, and stays known there. One that
 * does not answer what was sent to it since the last look may be at its next address.
 */
export function nextEndpoint(
  candidates: readonly HostEndpoint[],
  peer: WireguardPeer,
  before: Pick<WireguardPeer, "sent" | "received"> | undefined,
  nowMs: number,
): HostEndpoint | undefined {
  const { endpoint } = peer;
  if (isAlive(peer, nowMs) && endpoint) return endpoint;
  const unanswered = before !== undefined && peer.sent > before.sent && peer.received === before.received;
  if (!unanswered && endpoint) return endpoint;
  const at = candidates.findIndex((one) => sameEndpoint(one, endpoint));
  return candidates[(at + 1) % candidates.length];
}

export interface WireguardInputs {
  readonly key: WireguardKey;
  /** All of the swarm that have a key, this one included. */
  readonly hosts: readonly WireguardHost[];
  /** Where hosts are that are not where they are first looked for, by public key. */
  readonly endpoints: ReadonlyMap<string, HostEndpoint>;
  /** Addresses inside, by the hosts' data path addresses. */
  readonly inside: ReadonlyMap<string, string>;
  /** Translation lies between this host and others: it keeps its way back open. */
  readonly translated: boolean;
}

/** All hosts but this one, by their keys. */
export function peersOf({
  key,
  hosts,
  endpoints,
  translated,
}: Omit<WireguardInputs, "inside">): ReadonlyMap<string, PlannedPeer> {
  const peers = new Map<string, PlannedPeer>();
  for (const host of hosts) {
    const { publicKey } = host;
    if (publicKey === key.public) continue;
    const endpoint = endpoints.get(publicKey) ?? endpointsOf(host)[0];
    const keepalive = translated ? KEEPALIVE : 0;
    peers.set(publicKey, { publicKey, endpoint, keepalive, addresses: [insideAddress(publicKey)] });
  }
  return peers;
}
