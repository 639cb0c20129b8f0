/** Implements `NetworkView`. It reads the state, gossip and the kernel, and changes none of them. */

import { plainIp } from "../../base/net/address.ts";
import { hostDialer } from "../discovery/tunnel.ts";
import type { Core } from "../core.ts";
import { ingressOf, meshSandboxOf, reachOf } from "../datapath/balancer-state.ts";
import type { Datapath } from "../datapath/datapath.ts";
import type { NetworkEncryption } from "../datapath/encryption.ts";
import type { Acknowledgements } from "../discovery/acknowledgements.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { parseOverlay } from "../drivers/overlay.ts";
import type { SandboxDns } from "../dns/sandbox-dns.ts";
import { overlayPin } from "../networks/overlays.ts";
import { TUNNEL_TABLE_NAME } from "../plan/vxlan-filter.ts";
import { describeRepairStep } from "../reconcile/diff.ts";
import type { Comparison } from "../reconcile/reconciler.ts";
import { type NetworkState, overlayKey } from "../state.ts";
import type { ConntrackUsage } from "../maintenance/conntrack-usage.ts";
import type { PathMtus } from "../maintenance/path-mtu-probe.ts";
import type { Repairs } from "../maintenance/repairs.ts";
import { countedBy, sendersIn } from "../datapath/encryption-stats.ts";
import { gossipView } from "./gossip.ts";
import { hostListeners } from "./host-listeners.ts";
import { backendCounts } from "./metrics.ts";
import { compareAddresses, linkInfos, localEndpoints, remoteEndpoints } from "./overlay.ts";
import { checkResolvers, gossipPorts, listeners } from "./probes.ts";
import { containerPortInfos, meshInfos, type Participants, serviceInfos } from "./services.ts";
import type {
  GossipView,
  NamespaceDifferences,
  NetworkHost,
  NetworkInfo,
  NetworkMetrics,
  NetworkView,
  NodeState,
  PortInfo,
  RefusedTunnels,
  RepairsView,
  ServiceInfo,
} from "./types.ts";

export interface ViewParts {
  readonly core: Core;
  readonly cluster: GossipCluster;
  readonly datapath: Datapath;
  readonly paths: PathMtus;
  readonly repairs: Repairs;
  readonly names: SandboxDns;
  readonly encryption: NetworkEncryption;
  readonly tables: ConntrackUsage;
  readonly acknowledgements: Acknowledgements;
}

export class View implements NetworkView {
  readonly #parts: ViewParts;

  constructor(parts: ViewParts) {
    this.#parts = parts;
  }

  readonly differences = async (): Promise<NamespaceDifferences[]> => {
    const { core } = this.#parts;
    const found: NamespaceDifferences[] = [];
    for (const namespace of core.namespaces.keys()) {
      const compared = await core.compare(namespace);
      if (compared && compared.steps.length > 0)
        found.push({ namespace, differences: compared.steps.map(describeRepairStep) });
    }
    return found;
  };

  readonly measures = (): NetworkMetrics => {
    const { acknowledgements, cluster, core, names, tables } = this.#parts;
    return {
      dns: names.stats(),
      tables: tables.seen(),
      backends: backendCounts(core.networks, (id) => cluster.participants(id)),
      agreement: acknowledgements.took,
      late: acknowledgements.late,
      networks: core.networks.size,
      endpoints: [...core.sandboxes.values()].reduce((sum, { endpoints }) => sum + endpoints.length, 0),
    };
  };

  readonly repairs = (): RepairsView => {
    const { repairs } = this.#parts;
    return { total: repairs.total, byKind: repairs.counts(), recent: repairs.recent() };
  };

  readonly gossip = (): GossipView | undefined => {
    const { core, cluster } = this.#parts;
    if (!core.cluster) return undefined;
    return gossipView(core.cluster, cluster.gossip, cluster.keyIds(), (node) => cluster.entryNodes().has(node));
  };

  readonly refusedTunnels = (): RefusedTunnels => {
    const table = this.#parts.core.namespaces.host.nft.list(`table inet ${TUNNEL_TABLE_NAME}`) ?? [];
    const strangers = countedBy(table, "strangers");
    const elsewhere = countedBy(table, "elsewhere");
    return { strangers, from: sendersIn(table), elsewhere };
  };

  readonly networks = async (): Promise<NetworkInfo[]> => {
    const looks: NetworkInfo[] = [];
    for (const network of [...this.#parts.core.networks.values()]) looks.push(await this.#network(network));
    return looks;
  };

  readonly encryption = (networkId: string) => {
    const { core, cluster, encryption } = this.#parts;
    const spec = core.networks.get(networkId)?.spec;
    const look = spec && encryption.look(spec);
    if (!look) return undefined;
    const keys = encryption.keysInUse(spec);
    const own = core.cluster?.dataPathAddress;
    const hosts = cluster.hostsOn(networkId);
    return { ...look, keys: Object.fromEntries(hosts.filter((h) => h !== own).map((h) => [h, keys(h)])) };
  };

  readonly gossipPorts = (managers: readonly string[]) =>
    gossipPorts(this.#parts.cluster, managers, hostDialer(this.#parts.core));

  readonly listeners = () => listeners(this.#parts.core);

  readonly hostListeners: NetworkView["hostListeners"] = hostListeners;

  readonly resolvers = () => checkResolvers(this.#parts.core, this.#parts.names);

  readonly services = (): ServiceInfo[] => serviceInfos(this.#participants());

  readonly ports = (): PortInfo[] => {
    const { core, datapath } = this.#parts;
    const { world } = core;
    const ingress = ingressOf(world)?.spec.id;
    const participants = this.#participants().find(({ networkId }) => networkId === ingress);
    const mesh = participants
      ? meshInfos(datapath.mesh, participants, meshSandboxOf(world), datapath.meshHost()?.leg)
      : [];
    const containers = containerPortInfos(core.world, (sandbox) => reachOf(core.world, sandbox));
    return [...mesh, ...containers].sort((a, b) => a.port - b.port || (a.protocol < b.protocol ? -1 : 1));
  };

  /** Returns the participants of the swarm networks on this node. */
  #participants(): Participants[] {
    const { core, cluster } = this.#parts;
    return [...core.networks.values()]
      .filter(({ spec }) => spec.driver === "overlay")
      .map(({ spec: { id, name, ingress } }) => {
        const counting = cluster.participants(id);
        const inUse = new Set(counting.flatMap(({ service, endpointId }) => (service ? [endpointId] : [])));
        const suspended = cluster
          .remoteRecords(id)
          .flatMap(({ participant, peer }) =>
            participant && peer && cluster.isSuspended(participant.owner) && !inUse.has(participant.endpointId)
              ? [participant]
              : [],
          );
        return { networkId: id, name, ingress, counting, suspended };
      });
  }

  async #network(network: NetworkState): Promise<NetworkInfo> {
    const { spec } = network;
    const base = {
      id: spec.id,
      name: spec.name,
      driver: spec.driver,
      scope: spec.scope,
      ingress: spec.ingress,
      internal: spec.internal,
      here: localEndpoints(this.#parts.core.world, spec.id),
    };
    if (spec.driver === "overlay" && !spec.configOnly) return { ...base, ...(await this.#overlay(network)) };
    const subnets = spec.ipam.config.map(({ subnet, gateway }) => ({ subnet, gateway: plainIp(gateway ?? "") }));
    return { ...base, subnets, elsewhere: [], hosts: [], links: [], differences: [], repairs: [] };
  }

  async #overlay(network: NetworkState) {
    const { core, cluster, encryption, repairs } = this.#parts;
    const { spec } = network;
    const sealed = encryption.look(spec);
    const keys = sealed && encryption.keysInUse(spec);
    const natPathTo = encryption.natPaths();
    const key = overlayKey(spec.id);
    const options = parseOverlay(spec, core.world);
    const compared: Comparison | undefined = await core.compare(key);
    const elsewhere = remoteEndpoints(
      cluster.remoteRecords(spec.id),
      network,
      core.world,
      compared?.plan,
      compared?.actual,
      {
        stateOf: this.#stateOf(),
        isSuspended: (node) => cluster.isSuspended(node),
      },
    );
    return {
      subnets: spec.ipam.config.map((pool, index) => ({
        subnet: pool.subnet,
        gateway: plainIp(pool.gateway ?? ""),
        ...(!pool.subnet.includes(":") && { vni: options.subnets[index]?.vni ?? 0 }),
      })),
      mtu: options.mtu,
      ...(sealed && { encryption: sealed }),
      namespace: core.namespaces.pathOf(overlayPin(spec.id)),
      ...(network.lbAddress && { balancer: plainIp(network.lbAddress) }),
      elsewhere,
      hosts: this.#hosts(spec.id, elsewhere).map((host) => {
        const natPath = natPathTo(host.address);
        return keys && !host.self ? { ...host, keys: keys(host.address), ...(natPath && { natPath }) } : host;
      }),
      links: compared ? linkInfos(compared.plan, compared.actual) : [],
      differences: compared?.steps.map(describeRepairStep) ?? [],
      repairs: repairs.recent().filter(({ namespace }) => namespace === key),
    };
  }

  #stateOf(): (node: string) => NodeState {
    const states = new Map(this.#parts.cluster.gossip?.members().map(({ name, state }) => [name, state]));
    return (node) => states.get(node) ?? "unknown";
  }

  /** Lists the network's gossip members, and the hosts that are known only from records. */
  #hosts(networkId: string, elsewhere: NetworkInfo["elsewhere"]): NetworkHost[] {
    const { core, cluster, paths } = this.#parts;
    const { gossip } = cluster;
    const stateOf = this.#stateOf();
    const measured = new Map(paths.list().map(({ host, mtu }) => [host, mtu]));
    const count = new Map<string, number>();
    for (const { host } of elsewhere) count.set(host, (count.get(host) ?? 0) + 1);
    const own = core.cluster?.dataPathAddress ?? "";
    count.set(own, localEndpoints(core.world, networkId).length);
    // Gossip knows a node's gossip address; its data path address comes from its records.
    const pathOf = new Map(elsewhere.map(({ announcedBy, host }) => [announcedBy.node, host]));
    const members = cluster.peers(networkId);
    const hosts = members.map(({ name, address }): NetworkHost => {
      const self = name === gossip?.name;
      const at = self ? own : (pathOf.get(name) ?? address);
      const mtu = measured.get(at);
      return {
        address: at,
        node: name,
        state: stateOf(name),
        self,
        skein: self || cluster.entryNodes().has(name),
        synced: self || (gossip?.synced(name, networkId) ?? false),
        endpoints: count.get(at) ?? 0,
        ...(mtu !== undefined && { pathMtu: mtu, expectedMtu: core.deviceMtu }),
      };
    });
    const known = new Set(hosts.map(({ address }) => address));
    const others = [...count.keys()].filter((host) => host !== "" && !known.has(host));
    const silent = others.map(
      (address): NetworkHost => ({
        address,
        node: "",
        state: "unknown",
        self: address === own,
        skein: address === own,
        synced: false,
        endpoints: count.get(address) ?? 0,
      }),
    );
    return [...hosts, ...silent].sort((a, b) => compareAddresses(a.address, b.address));
  }
}
