/**
 * Manages the host's WireGuard device (`plan/wireguard.ts`): its key, and the peers that the managers distribute. Only
 * the kernel stores the key, so a host has a new one after a reboot.
 */
import { generateKeyPairSync } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { errnoOf, messageOf } from "../../base/errors.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import { missingFeature } from "../../kernel/feature.ts";
import { bindHostPort } from "../../kernel/sockets/socket.ts";
import type { WireguardDevice, WireguardPeer } from "../../kernel/types.ts";
import { openWireguard } from "../../kernel/encryption/wireguard.ts";
import type { Core } from "../core.ts";
import { DIRECT_PATH, isPathLost, tunnelledHosts } from "../plan/nat.ts";
import {
  DEVICE_NAME,
  type HostEndpoint,
  hasRecentHandshake,
  insideAddress,
  isHostBehindNat,
  nextEndpoint,
  sameEndpoint,
  type TunnelledAddresses,
  WIREGUARD_KEY,
  WIREGUARD_PORT,
  type WireguardInputs,
  type WireguardKey,
  wireguardEndpoints,
} from "../plan/wireguard.ts";
import { encryptedBy } from "../plan/inputs.ts";
import { type NetworkState, overlayKey } from "../state.ts";
import type { WireguardHost } from "../types.ts";
import type { HostKeys, NatPath } from "../inspect/types.ts";
import { NatPaths } from "./nat-paths.ts";

const PROBE_INTERVAL_MS = 1_000;

export class WireguardTunnels {
  readonly #core: Core;
  #key: WireguardKey | undefined;
  /** The swarm's WireGuard hosts, or undefined until a manager has sent them. */
  #hosts: readonly WireguardHost[] | undefined;
  #endpoints = new Map<string, HostEndpoint>();
  #before = new Map<string, WireguardPeer>();
  /**
   * The inputs for plans. They are cached until the hosts or endpoints change, because every network plan reads them.
   */
  #world: WireguardInputs | undefined;
  readonly #natPaths = new NatPaths();
  readonly #onTunnel: () => void;
  #cancelRound: (() => void) | undefined;

  /** `onTunnel` is called when gossip may have to start or stop listening in the WireGuard namespace. */
  constructor(core: Core, onTunnel: () => void) {
    this.#core = core;
    this.#onTunnel = onTunnel;
  }

  /** Loads the stored hosts, so that no peer is cut off before a manager responds. */
  restore(): void {
    const stored = this.#core.store.wireguardHosts();
    for (const { publicKey, relay } of stored ?? []) if (relay) this.#natPaths.restore(publicKey, relay);
    this.#hosts = stored?.map(({ relay: _, ...host }) => host);
    this.#scheduleRound();
  }

  /** This host's public key and port, or undefined if the kernel lacks WireGuard. */
  get own(): { readonly publicKey: string; readonly port: number } | undefined {
    if (missingFeature("wireguard") !== undefined) return undefined;
    return { publicKey: this.#ownKey().public, port: WIREGUARD_PORT };
  }

  #ownKey(): WireguardKey {
    this.#key ??= this.#device()?.key ?? newKey();
    return this.#key;
  }

  #device(): WireguardDevice | undefined {
    const ns = this.#core.namespaces.find(WIREGUARD_KEY)?.ns;
    if (!ns) return undefined;
    using wireguard = openWireguard(ns);
    return wireguard.device(DEVICE_NAME);
  }

  #networks(): NetworkState[] {
    return encryptedBy(this.#core, "wireguard");
  }

  /** Returns the reason why this host cannot use WireGuard, if any. */
  obstacle(): string | undefined {
    const withoutKeys = "the managers of this swarm do not distribute WireGuard keys: they are not Skein managers";
    return kernelObstacle() ?? (this.#hosts ? undefined : withoutKeys);
  }

  /** Returns the reason why this host could not create the device, if any. */
  hostObstacle(): string | undefined {
    const missing = kernelObstacle();
    if (missing || this.#core.namespaces.find(WIREGUARD_KEY)) return missing;
    try {
      bindHostPort("udp", "", WIREGUARD_PORT)[Symbol.dispose]();
      return undefined;
    } catch (error) {
      if (errnoOf(error) !== "EADDRINUSE") throw error;
      return `another program uses UDP port ${WIREGUARD_PORT} of this host`;
    }
  }

  /** Sets the swarm's hosts and keys. Any other peer is removed immediately. */
  async setHosts(hosts: readonly WireguardHost[] | undefined): Promise<void> {
    if (isDeepStrictEqual(hosts, this.#hosts)) return;
    this.#hosts = hosts;
    this.#world = undefined;
    if (!this.#hasNat()) this.#natPaths.clear();
    this.#scheduleRound();
    this.#save();
    if (this.#hasNat() || this.#core.namespaces.find(WIREGUARD_KEY)) await this.#settle();
    this.#onTunnel();
  }

  #save(): void {
    this.#core.store.saveWireguardHosts(
      this.#hosts?.map((host) => ({ ...host, relay: this.#relayTo(host) || undefined })),
    );
  }

  async #settle(): Promise<void> {
    await this.#core.settle([WIREGUARD_KEY, ...this.#networks().map(({ spec }) => overlayKey(spec.id))]);
  }

  #hasNat(): boolean {
    return this.#hosts?.some(isHostBehindNat) ?? false;
  }

  #self(): WireguardHost | undefined {
    return this.#hosts?.find(({ publicKey }) => publicKey === this.#ownKey().public);
  }

  #relayTo({ publicKey }: WireguardHost): string {
    return this.#natPaths.choiceFor(publicKey)?.relay ?? DIRECT_PATH;
  }

  /** Rounds run only while the swarm has a host behind NAT. */
  #scheduleRound(): void {
    if (!this.#hasNat()) return;
    this.#cancelRound ??= this.#core.clock.after(PROBE_INTERVAL_MS, () => {
      this.#cancelRound = undefined;
      this.#scheduleRound();
      this.#round().catch((error) =>
        this.#core.log.warn("failed to choose the paths to hosts behind NAT; retrying", { error: messageOf(error) }),
      );
    });
  }

  async #round(): Promise<void> {
    const open = this.#core.namespaces.find(WIREGUARD_KEY);
    const planned = open?.plans.applied?.wireguard?.peers;
    const self = planned && this.#self();
    if (!open?.ns || !self || !this.#hosts) return;
    this.#onTunnel();
    const { moved, endpoints } = this.#natPaths.round(open.ns, self, this.#hosts);
    const tried = [...endpoints].flatMap(([publicKey, endpoint]) => {
      const peer = planned.get(publicKey);
      return peer ? { ...peer, endpoint } : [];
    });
    if (tried.length > 0) {
      using wireguard = openWireguard(open.ns);
      wireguard.setPeers(DEVICE_NAME, tried);
    }
    if (moved.length === 0) return;
    const pathTo = this.natPaths();
    for (const { address } of moved)
      this.#core.log.info("the path to a host changed", { host: address, ...pathTo(address) });
    this.#world = undefined;
    await this.#settle();
    this.#save();
  }

  close(): void {
    this.#cancelRound?.();
    this.#natPaths.clear();
    this.#cancelRound = () => {};
  }

  world(): WireguardInputs | undefined {
    const isNeeded = this.#networks().length > 0 || this.#hasNat();
    if (!isNeeded || missingFeature("wireguard") !== undefined) return undefined;
    if (!this.#world) {
      const hosts = this.#hosts ?? [];
      const key = this.#ownKey();
      this.#world = {
        key,
        hosts,
        endpoints: this.#endpoints,
        translated: this.#isTranslated(hosts, key),
        inside: new Map(hosts.map((host) => [host.address, insideAddress(host.publicKey, this.#relayTo(host))])),
        tunnelled: this.#tunnelledAddresses(tunnelledHosts(hosts, this.#self())),
      };
    }
    return this.#world;
  }

  #tunnelledAddresses(hosts: readonly WireguardHost[]): TunnelledAddresses | undefined {
    if (hosts.length === 0) return undefined;
    const gossipAddressOf = ({ gossipAddress, address }: WireguardHost) => gossipAddress ?? address;
    // The managers give a data path address to one host only, so that claim wins over another host's gossip address.
    const ranked = hosts.toSorted((a, b) => Number(!a.gossipAddress) - Number(!b.gossipAddress));
    return {
      inside: new Map(
        ranked.map((host) => [gossipAddressOf(host), insideAddress(host.publicKey, this.#relayTo(host))]),
      ),
      outside: new Map(hosts.map((host) => [insideAddress(host.publicKey), gossipAddressOf(host)])),
    };
  }

  /** Whether this host is behind NAT: the others know it by an address that is not local. */
  #isTranslated(hosts: readonly WireguardHost[], key: WireguardKey): boolean {
    const self = hosts.find(({ publicKey }) => publicKey === key.public);
    if (!self) return false;
    if (isHostBehindNat(self)) return true;
    const own = new Set(this.#core.namespaces.host.rtnl.addrs().map(({ address }) => address));
    return wireguardEndpoints(self).some(({ address }) => !own.has(address));
  }

  /** Learns the peers' current endpoints, and tries another endpoint for those that do not respond. */
  async follow(): Promise<void> {
    const device = this.#device();
    if (!device || !this.#hosts) return;
    const now = Date.now();
    const roaming = new Set(tunnelledHosts(this.#hosts, this.#self()));
    const hosts = new Map(this.#hosts.filter((host) => !roaming.has(host)).map((host) => [host.publicKey, host]));
    const endpoints = new Map<string, HostEndpoint>();
    let moved = false;
    for (const peer of device.peers) {
      const host = hosts.get(peer.publicKey);
      const next = host && nextEndpoint(wireguardEndpoints(host), peer, this.#before.get(peer.publicKey), now);
      if (!next) continue;
      endpoints.set(peer.publicKey, next);
      moved ||= !sameEndpoint(next, peer.endpoint);
    }
    this.#endpoints = endpoints;
    this.#world = undefined;
    this.#before = new Map(device.peers.map((peer) => [peer.publicKey, peer]));
    if (moved) await this.#core.settle([WIREGUARD_KEY]);
  }

  /** By public key: where the packets of the hosts behind NAT come from. */
  natEndpoints(): Map<string, HostEndpoint> {
    const keys = new Set(this.#hosts?.filter(isHostBehindNat).map(({ publicKey }) => publicKey));
    const peers = this.#device()?.peers.filter(({ publicKey }) => keys.has(publicKey)) ?? [];
    return new Map(peers.flatMap(({ publicKey, endpoint }) => (endpoint ? [[publicKey, endpoint] as const] : [])));
  }

  /** Returns the address at which the internet reaches a host, or else its router; "" if that is unknown. */
  publicAddressOf(dataPathAddress: string): string {
    const host = this.#hosts?.find(({ address }) => address === dataPathAddress);
    return host && isHostBehindNat(host) ? host.seen : dataPathAddress;
  }

  /** Returns a lookup of the path to a host, by its data path address. It finds none unless an end is behind NAT. */
  natPaths(): (address: string) => NatPath | undefined {
    const hosts = this.#hosts ?? [];
    if (!this.#hasNat()) return () => undefined;
    const endpoints = new Map(this.#device()?.peers.map(({ publicKey, endpoint }) => [publicKey, endpoint]));
    return (address) => {
      const host = hosts.find((candidate) => candidate.address === address);
      const choice = host && this.#natPaths.choiceFor(host.publicKey);
      if (!choice) return undefined;
      const endpoint = endpoints.get(choice.relay || host.publicKey);
      return {
        relay: hosts.find(({ publicKey }) => publicKey === choice.relay)?.address ?? "",
        endpoint: endpoint ? formatHostPort({ host: endpoint.address, port: endpoint.port }) : "",
        isLost: isPathLost(choice),
      };
    };
  }

  /**
   * Returns a lookup of the keys between this host and another. The keys are public and long, so they are abbreviated.
   */
  keysInUse(): (address: string) => HostKeys {
    const peers = new Map(this.#device()?.peers.map((peer) => [peer.publicKey, peer]));
    const short = (key: string | undefined) => key?.slice(0, 8) ?? "";
    return (address) => {
      const host = this.#hosts?.find((candidate) => candidate.address === address);
      const key = host && (this.#relayTo(host) || host.publicKey);
      const peer = key === undefined ? undefined : peers.get(key);
      return {
        sends: short(peer?.publicKey),
        receives: short(peer && hasRecentHandshake(peer, Date.now()) ? key : undefined),
      };
    };
  }
}

function kernelObstacle(): string | undefined {
  const why = missingFeature("wireguard");
  return why === undefined ? undefined : `this host's kernel has no WireGuard (module wireguard, and IPv6): ${why}`;
}

function newKey(): WireguardKey {
  const { privateKey, publicKey } = generateKeyPairSync("x25519");
  const bytes = (text: string | undefined) => Buffer.from(text ?? "", "base64url");
  return {
    private: bytes(privateKey.export({ format: "jwk" }).d),
    public: bytes(publicKey.export({ format: "jwk" }).x).toString("base64"),
  };
}
