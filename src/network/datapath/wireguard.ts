/**
 * Manages the host's WireGuard device (`plan/wireguard.ts`): its key, and the peers that the managers distribute. Only
 * the kernel stores the key, so a host has a new one after a reboot.
 */
import { generateKeyPairSync } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { errnoOf } from "../../base/errors.ts";
import { missingFeature } from "../../kernel/feature.ts";
import { bindHostPort } from "../../kernel/sockets/socket.ts";
import type { WireguardDevice, WireguardPeer } from "../../kernel/types.ts";
import { openWireguard } from "../../kernel/encryption/wireguard.ts";
import type { Core } from "../core.ts";
import {
  DEVICE_NAME,
  type HostEndpoint,
  hasRecentHandshake,
  insideAddress,
  nextEndpoint,
  sameEndpoint,
  WIREGUARD_KEY,
  WIREGUARD_PORT,
  type WireguardInputs,
  type WireguardKey,
  wireguardEndpoints,
} from "../plan/wireguard.ts";
import { encryptedBy } from "../plan/inputs.ts";
import { type NetworkState, overlayKey } from "../state.ts";
import type { WireguardHost } from "../types.ts";
import type { HostKeys } from "../inspect/types.ts";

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

  constructor(core: Core) {
    this.#core = core;
  }

  /** Loads the stored hosts, so that no peer is cut off before a manager responds. */
  restore(): void {
    this.#hosts = this.#core.store.wireguardHosts();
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
    this.#core.store.saveWireguardHosts(hosts);
    const there = this.#core.namespaces.find(WIREGUARD_KEY);
    if (there) await this.#core.settle([WIREGUARD_KEY, ...this.#networks().map(({ spec }) => overlayKey(spec.id))]);
  }

  world(): WireguardInputs | undefined {
    if (this.#networks().length === 0 || missingFeature("wireguard") !== undefined) return undefined;
    if (!this.#world) {
      const hosts = this.#hosts ?? [];
      const key = this.#ownKey();
      this.#world = {
        key,
        hosts,
        endpoints: this.#endpoints,
        translated: this.#isTranslated(hosts, key),
        inside: new Map(hosts.map(({ address, publicKey }) => [address, insideAddress(publicKey)])),
      };
    }
    return this.#world;
  }

  /** Whether this host is behind NAT: the others know it by an address that is not local. */
  #isTranslated(hosts: readonly WireguardHost[], key: WireguardKey): boolean {
    const self = hosts.find(({ publicKey }) => publicKey === key.public);
    if (!self) return false;
    const own = new Set(this.#core.namespaces.host.rtnl.addrs().map(({ address }) => address));
    return wireguardEndpoints(self).some(({ address }) => !own.has(address));
  }

  /** Learns the peers' current endpoints, and tries another endpoint for those that do not respond. */
  async follow(): Promise<void> {
    const device = this.#device();
    if (!device || !this.#hosts) return;
    const now = Date.now();
    const hosts = new Map(this.#hosts.map((host) => [host.publicKey, host]));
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

  /**
   * Returns a lookup of the keys between this host and another. The keys are public and long, so they are abbreviated.
   */
  keysInUse(): (address: string) => HostKeys {
    const peers = new Map(this.#device()?.peers.map((peer) => [peer.publicKey, peer]));
    const short = (key: string | undefined) => key?.slice(0, 8) ?? "";
    return (address) => {
      const key = this.#hosts?.find((host) => host.address === address)?.publicKey;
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
