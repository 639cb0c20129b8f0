/**
 * ESP-encrypted overlay networks: derives the host's IPsec configuration (`plan/ipsec.ts`) and plaintext filter
 * (`plan/drop-plaintext.ts`) from the swarm's keys and the hosts known from gossip. A network is refused if the kernel
 * cannot encrypt.
 */
import { isDeepStrictEqual } from "node:util";
import { unavailable } from "../../base/errors.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { missingFeature } from "../../kernel/feature.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { encryptionOf, parseOverlay } from "../drivers/overlay.ts";
import { type IpsecKey, type KnownHosts, type PlannedIpsec, planIpsec, REQID } from "../plan/ipsec.ts";
import { dropPlaintextTable, DROP_PLAINTEXT_TABLE_NAME } from "../plan/drop-plaintext.ts";
import type { PlannedTable } from "../plan/nft-table.ts";
import { diffIpsec, RENEWED_AFTER } from "../reconcile/ipsec.ts";
import { encryptedBy } from "../plan/inputs.ts";
import type { NetworkState } from "../state.ts";
import type { ClusterNetworking, NetworkSpec } from "../types.ts";
import { dropped, hostKeysOf, statOf } from "./encryption-stats.ts";
import type { EncryptionInfo, HostKeys, NatPath } from "../inspect/types.ts";
import type { WireguardTunnels } from "./wireguard.ts";

export class NetworkEncryption {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #wireguard: WireguardTunnels;
  #keys: readonly IpsecKey[] = [];
  #planned: { readonly of: string; readonly plan: PlannedIpsec } | undefined;
  /**
   * The cached IPsec plan for each host. It is valid for the current keys and for `place`, this host's data path
   * address and port.
   */
  #known: { readonly place: string; readonly hosts: KnownHosts } = { place: "", hosts: new Map() };

  constructor(core: Core, cluster: GossipCluster, wireguard: WireguardTunnels) {
    this.#core = core;
    this.#cluster = cluster;
    this.#wireguard = wireguard;
  }

  /** Sets the swarm's key ring and reconciles the host immediately. */
  async setKeys(keys: readonly IpsecKey[]): Promise<void> {
    if (!isDeepStrictEqual(keys, this.#keys)) {
      this.#keys = keys;
      this.#planned = undefined;
      this.#known = { place: "", hosts: new Map() };
    }
    if (this.changed()) await this.#core.settle(["host"]);
  }

  #networks(): NetworkState[] {
    return encryptedBy(this.#core, "esp");
  }

  /** Data path addresses of the other hosts on encrypted networks of this one. */
  hosts(): string[] {
    const all = this.#networks().flatMap(({ spec }) => this.#cluster.hostsOn(spec.id));
    return [...new Set(all)].sort();
  }

  plan(): PlannedIpsec | undefined {
    const { cluster } = this.#core;
    if (!cluster || this.#networks().length === 0 || missing(cluster) !== undefined) return undefined;
    const hosts = this.hosts();
    const place = `${cluster.dataPathAddress} ${cluster.dataPathPort}`;
    if (this.#known.place !== place) this.#known = { place, hosts: new Map() };
    const of = `${place} ${hosts.join(" ")}`;
    if (this.#planned?.of !== of) {
      const plan = planIpsec(cluster, this.#keys, hosts, this.#known.hosts);
      this.#planned = { of, plan };
      // SPIs collide in about one of a thousand swarms of a thousand hosts. Docker's SPI derivation makes that
      // unavoidable.
      for (const host of plan.hosts?.colliding ?? []) {
        this.#core.log.error(
          "SPI collision between two hosts; one is unreachable on encrypted networks until the next key rotation",
          {
            host,
          },
        );
      }
    }
    return this.#planned.plan;
  }

  table(): PlannedTable | undefined {
    const { cluster } = this.#core;
    if (!cluster) return undefined;
    const vnisOf = (networks: readonly NetworkState[]) =>
      networks.flatMap(({ spec }) => parseOverlay(spec).subnets.map(({ vni }) => vni));
    const esp = missing(cluster) === undefined ? vnisOf(this.#networks()) : [];
    const wireguard = vnisOf(encryptedBy(this.#core, "wireguard"));
    return esp.length + wireguard.length > 0 ? dropPlaintextTable(cluster.dataPathPort, esp, wireguard) : undefined;
  }

  /** Whether hosts or keys changed, so that IPsec needs reconciling. */
  changed(): boolean {
    return diffIpsec(this.plan(), this.#core.namespaces.host.ipsec.read(false)).length > 0;
  }

  /** Checks the packet count of each state, to renew it long before its sequence numbers run out. */
  async renew(): Promise<void> {
    if (this.#networks().length === 0) return;
    for (const { reqid: whose, sent } of this.#core.namespaces.host.ipsec.read(true)?.states.values() ?? []) {
      if (whose === REQID && sent >= RENEWED_AFTER) return void (await this.#core.settle(["host"]));
    }
  }

  /** Returns the encryption status for inspection, or undefined if the network is not encrypted. */
  look(spec: NetworkSpec): EncryptionInfo | undefined {
    const mode = encryptionOf(spec);
    if (mode === "none") return undefined;
    const table = this.#core.namespaces.host.nft.list(`table inet ${DROP_PLAINTEXT_TABLE_NAME}`) ?? [];
    return { mode, ...dropped(table, statOf(readFileIfAny("/proc/self/net/xfrm_stat") ?? "", "XfrmOutPolBlock")) };
  }

  /** Returns a lookup of the keys currently in use between this host and another. */
  keysInUse(spec: NetworkSpec): (host: string) => HostKeys {
    if (encryptionOf(spec) === "wireguard") return this.#wireguard.keysInUse();
    const states = this.#core.namespaces.host.ipsec.read(true)?.states ?? new Map();
    const own = this.#core.cluster?.dataPathAddress ?? "";
    return (host) => hostKeysOf(own, host, this.#keys, states);
  }

  /** See `WireguardTunnels.natPaths`. */
  natPaths(): (host: string) => NatPath | undefined {
    return this.#wireguard.natPaths();
  }

  /** Throws, with the reason, if this host cannot join the network. */
  require(spec: NetworkSpec): void {
    const { cluster } = this.#core;
    const way = encryptionOf(spec);
    if (!cluster || spec.driver !== "overlay" || way === "none") return;
    const lacks = way === "esp" ? obstacle(this.#core, cluster) : this.#wireguard.obstacle();
    if (lacks !== undefined) throw unavailable(`network ${spec.name} is encrypted, and ${lacks}`);
  }
}

/**
 * Returns the methods that a host with this data path address supports. Without an address only the kernel is checked.
 */
export const encryptionMethods = (core: Core, dataPathAddress: string): ("esp" | "wireguard")[] => [
  ...(obstacle(core, { dataPathAddress }) === undefined ? (["esp"] as const) : []),
  ...(missingFeature("wireguard") === undefined ? (["wireguard"] as const) : []),
];

/** Returns the reason why this host cannot join encrypted networks, if any. */
function obstacle({ namespaces }: Core, place: Pick<ClusterNetworking, "dataPathAddress">): string | undefined {
  const { dataPathAddress: own } = place;
  if (own !== "" && !namespaces.host.rtnl.addrs().some(({ address }) => address === own)) {
    return `ESP does not work through NAT: the data path address ${own} is not assigned to this host; set --data-path-addr, or use --opt encrypted=wireguard`;
  }
  return missing(place);
}

/** Returns the reason why the kernel cannot encrypt, if any. */
function missing({ dataPathAddress }: Pick<ClusterNetworking, "dataPathAddress">): string | undefined {
  const six = dataPathAddress.includes(":");
  const why = missingFeature(six ? "esp6" : "esp");
  if (why === undefined) return undefined;
  return `this host's kernel has no ESP with AES-GCM (modules ${six ? "esp6" : "esp4"}, gcm, nft_xfrm): ${why}`;
}
