/** Chooses the hosts' addresses from what the probes observed. This file does no I/O. */

import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import type { HostSession } from "./session.ts";

export const MANAGER_PORT = 2377;
export const swarmPorts = (dataPort: number): string[] => ["7946/tcp", "7946/udp", `${dataPort}/udp`];

/** A present or future node. */
export interface ProbePeer {
  readonly name: string;
  /** Without one, the peer sends no probe. */
  readonly session: HostSession | undefined;
  /** The candidates. It is one if the peer is a node, or if the user has chosen it. */
  readonly addresses: readonly string[];
  /** Those of its addresses that are on the interface of a VPN. */
  readonly vpnAddresses?: readonly string[];
  /** The ports that it is about to use. A temporary listener reports what arrives there. */
  readonly newPorts: readonly string[];
  /** The TCP ports that it serves already. */
  readonly servedPorts: readonly string[];
  /** It gets no probe, and needs only the others' WireGuard port and the managers' port. */
  readonly isBehindNat?: boolean;
}

export interface ProbeResults {
  /** Whether this very peer received the probe or, for a port without a temporary listener, a connection succeeded. */
  reaches(from: ProbePeer, to: ProbePeer, address: string, port: string): boolean;
  /** The address from which a peer sends to a destination. */
  sourceOf(from: ProbePeer, destination: string): string | undefined;
}

export interface AddressLayout {
  /** The address of each peer, in their order. */
  readonly addresses: readonly string[];
  readonly blocked: readonly { from: string; to: string; address: string; ports: string[] }[];
}

/** Paths between nodes that do not change are left to `doctor`. */
export const isProbed = (from: ProbePeer, to: ProbePeer): boolean =>
  from !== to &&
  from.session !== undefined &&
  !to.isBehindNat &&
  (from.isBehindNat || from.newPorts.length + to.newPorts.length > 0);

const isNeededBehindNat = (port: string): boolean =>
  port === `${WIREGUARD_PORT}/udp` || (port.endsWith("/tcp") && port !== "7946/tcp");

/** A home's hosts may have global IPv6 addresses, behind their router's firewall. */
export const isPublicIpv4 = (address: string): boolean => !address.includes(":") && isPublicAddress(address);

export const sshPortsOf = ({ session }: ProbePeer): string[] => (session ? [`${session.sshPort}/tcp`] : []);

/**
 * Each address of the first peer stands for a network, in which the others have the address from which they send to it.
 * The best network is one on which probes arrive between all peers. If firewalls let none through, the SSH ports show
 * for which network to write rules. Among equals a VPN comes last, because it costs MTU and can fail by itself.
 */
export function chooseLayout(peers: readonly ProbePeer[], results: ProbeResults): AddressLayout | undefined {
  const layouts = (peers[0]?.addresses ?? []).flatMap((anchor) => {
    const addresses = peers.map((peer, index) => {
      if (index === 0) return anchor;
      const source = results.sourceOf(peer, anchor);
      return peer.addresses.find((address) => peer.addresses.length === 1 || address === source) ?? "";
    });
    const advertised = addresses.filter((_, index) => !peers[index]?.isBehindNat);
    if (addresses.includes("") || new Set(advertised).size < advertised.length) return [];
    const paths = peers.flatMap((to, index) =>
      peers
        .filter((from) => isProbed(from, to))
        .map((from) => {
          const address = addresses[index] ?? "";
          const isOpen = (port: string) => results.reaches(from, to, address, port);
          const needed = [...to.newPorts, ...to.servedPorts].filter(
            (port) => !from.isBehindNat || isNeededBehindNat(port),
          );
          const doubt = needed.some(isOpen) ? 0 : sshPortsOf(to).some(isOpen) ? 1 : 2;
          return { from: from.name, to: to.name, address, ports: needed.filter((port) => !isOpen(port)), doubt };
        }),
    );
    const doubt = paths.reduce((most, path) => Math.max(most, path.doubt), 0);
    const blocked = paths.filter(({ ports }) => ports.length > 0);
    const isVpn = peers.some(({ vpnAddresses }, index) => vpnAddresses?.includes(addresses[index] ?? ""));
    return {
      addresses,
      blocked,
      doubt,
      isVpn,
      isPublic: addresses.some(isPublicAddress),
      isIpv6: anchor.includes(":"),
    };
  });
  return layouts.toSorted(
    (a, b) =>
      a.doubt - b.doubt ||
      +a.isVpn - +b.isVpn ||
      +a.isPublic - +b.isPublic ||
      +a.isIpv6 - +b.isIpv6 ||
      a.blocked.length - b.blocked.length,
  )[0];
}

/**
 * Returns the future nodes that have no public address, and that no peer with one can reach. There are none if `layout`
 * connects all peers on one network.
 */
export function peersBehindNat<Peer extends ProbePeer>(
  peers: readonly Peer[],
  results: ProbeResults,
  layout: AddressLayout | undefined,
): Peer[] {
  if (layout?.blocked.length === 0 && new Set(layout.addresses.map(isPublicAddress)).size === 1) return [];
  const hubs = peers.filter(({ addresses }) => addresses.some(isPublicIpv4));
  const isReached = (peer: Peer) =>
    peer.addresses
      .filter((address) => !address.includes(":") && !peer.vpnAddresses?.includes(address))
      .some((address) =>
        [...peer.newPorts, ...sshPortsOf(peer)].some((port) =>
          hubs.some((hub) => results.reaches(hub, peer, address, port)),
        ),
      );
  const isJoining = ({ newPorts }: Peer) => newPorts.includes("7946/udp");
  return hubs.length === 0 ? [] : peers.filter((peer) => isJoining(peer) && !hubs.includes(peer) && !isReached(peer));
}
