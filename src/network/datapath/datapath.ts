/**
 * Provides the DNS and load balancer parts of plans. They are computed from discovery once per network and change, and
 * shared by all sandboxes.
 */
import { isDeepStrictEqual } from "node:util";
import { memoize } from "../../base/collections/memo.ts";
import { hasKernelFeature } from "../../kernel/feature.ts";
import { meshHostSysctls, meshHostTable } from "../balancer/mesh-host.ts";
import { ingressIpv6Table } from "../balancer/mesh-ipv6.ts";
import { meshSandboxTable } from "../balancer/mesh-sandbox.ts";
import { planMeshTask } from "../balancer/mesh-task.ts";
import { portsTable } from "../balancer/ports.ts";
import type { MeshHost, MeshPort, MeshTask } from "../balancer/types.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import type { SandboxDns } from "../dns/sandbox-dns.ts";
import { HostRulesMonitor } from "../host-rules/monitor.ts";
import { INGRESS_VETH_NAME, ingressVethOf } from "../plan/ingress-veth.ts";
import { bridgesOf } from "../plan/bridges.ts";
import { type PlannedTable, tableId } from "../plan/nft-table.ts";
import { tunnelTable } from "../plan/vxlan-filter.ts";
import type { SandboxExtras } from "../plan/types.ts";
import { attachedTo } from "../plan/inputs.ts";
import { resolverTable, translatingTable } from "../dns/resolver/nft-redirect.ts";
import { INGRESS_SANDBOX_ID, type NetworkState, type SandboxState, sandboxKey, type NamespaceKey } from "../state.ts";
import type { FirewallDifference, PublishedPort } from "../types.ts";
import { VipBpfMaps } from "./vip-bpf-maps.ts";
import { stickyMeshTask } from "./balance.ts";
import {
  hostBridges,
  hostState,
  ingressOf,
  meshEntries,
  meshHost,
  meshPorts,
  meshSandbox,
  meshTask,
} from "./balancer-state.ts";
import { flushUntranslated } from "./udp-conntrack.ts";
import { StaleConnectionReaper } from "./stale-connections.ts";
import type { HostPorts } from "./host-ports.ts";
import { MeshReservations } from "./mesh-ports.ts";
import type { Proxies } from "./proxies.ts";
import type { DatagramRoute } from "./relay.ts";
import { servicesOf } from "./services.ts";
import { VipTables } from "./vips.ts";

export class Datapath {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #names: SandboxDns;
  readonly #vips: VipTables;
  /** The BPF maps for load balancing at `connect()`. They exist only with `--vip-at-connect`. */
  readonly atConnect: VipBpfMaps | undefined;
  readonly gone: StaleConnectionReaper;
  readonly hostRules: HostRulesMonitor;
  /** Networks whose service changes may not have reached their containers' tables yet. */
  readonly #outdated = new Set<string>();
  #mesh: readonly MeshPort[] | undefined;
  /**
   * Each task's routing mesh tables. They are cached because they have entries for every node, and a task's plan is
   * recomputed whenever any task changes.
   */
  readonly #meshTasks = new WeakMap<SandboxState, { readonly task: MeshTask; readonly mesh: SandboxExtras }>();
  /** The mesh's UDP ports at the last table load, with the addresses at which each was published. */
  #udpPorts: ReadonlyMap<number, MeshPort["bound"]> = new Map();
  readonly #reservations: MeshReservations;
  readonly #proxies: Proxies;

  constructor(core: Core, cluster: GossipCluster, names: SandboxDns, ports: HostPorts, proxies: Proxies) {
    this.#proxies = proxies;
    this.#core = core;
    this.#cluster = cluster;
    this.#names = names;
    this.gone = new StaleConnectionReaper(core, cluster);
    this.hostRules = new HostRulesMonitor(core);
    this.#vips = new VipTables(core, cluster);
    this.atConnect = core.options.vipAtConnect ? new VipBpfMaps(core.log) : undefined;
    this.#reservations = new MeshReservations(ports, core.log);
  }

  /** Called when the participants of a network changed. */
  changed(network: NetworkState): void {
    const { id, ingress } = network.spec;
    if (this.#vips.changed(id) || ingress) this.#outdated.add(id);
    if (!ingress) return;
    this.#mesh = undefined;
    this.reserve();
  }

  /**
   * Creates the ingress veth if the mesh has a port. Call before `changed`, so that the path to the tasks exists before
   * the first port uses it.
   */
  async prepare({ spec }: NetworkState): Promise<void> {
    if (!spec.ingress || ingressVethOf(this.#core.world)) return;
    const services = servicesOf(this.#cluster.participants(spec.id));
    const hasPorts = services.some(({ ports }) => ports.length > 0);
    if (hasPorts && !this.#core.missing("mesh")) await this.#core.ensureIngressVeth(spec.id);
  }

  sandboxExtras(sandbox: SandboxState): SandboxExtras {
    const core = this.#core;
    const tables: PlannedTable[] = [];
    const resolver = this.#names.resolver(sandbox.id);
    if (resolver) tables.push((hasKernelFeature("nftIngress") ? resolverTable : translatingTable)(resolver.ports));
    if (sandbox.kind === "ingress") {
      const state = meshSandbox(core.world, this.#meshPorts());
      // Tasks are on the network before their ports are announced, so the filters do not wait for a port.
      if (state && !core.missing("mesh")) tables.push(meshSandboxTable(state), ingressIpv6Table(state.ingressDevice));
      return { tables };
    }
    tables.push(...this.#vips.tablesOf(sandbox));
    const entries = meshEntries(core.world, this.#cluster.entryNodes());
    const kernel = { egressHook: this.returns, socketLookup: hasKernelFeature("nftSocket") };
    const task = meshTask(core.world, sandbox, entries, kernel, (port) => this.#proxies.port(sandbox.id, port));
    if (!task) return { tables };
    const known = this.#meshTasks.get(sandbox);
    const mesh = known && isDeepStrictEqual(known.task, task) ? known.mesh : planMeshTask(task);
    this.#meshTasks.set(sandbox, { task, mesh });
    return { ...mesh, tables: [...tables, ...mesh.tables] };
  }

  /** Called after a sandbox's tables were loaded. */
  sandboxSettled(sandboxId: string): void {
    if (!this.atConnect) return;
    const sandbox = this.#core.sandboxes.get(sandboxId);
    const ns = this.#core.namespaces.find(sandboxKey(sandboxId))?.ns;
    if (sandbox && ns) this.atConnect.follow(sandboxId, ns, this.#vips.callableBy(sandbox));
  }

  hostTables(): PlannedTable[] {
    const { world } = this.#core;
    const tables: PlannedTable[] = [];
    const host = hostState(world);
    const mesh = this.meshHost();
    // This table is loaded first, so that a new port is never open before its restriction.
    const input = this.hostRules.inputTable(host, mesh);
    if (input) tables.push(input);
    if (host) tables.push(portsTable(host));
    if (mesh) tables.push(meshHostTable(mesh));
    const tunnels = this.#tunnels();
    if (tunnels) tables.push(tunnels);
    return tables;
  }

  /** The host's part of the routing mesh, with each port on the path that the host's firewall needs. */
  meshHost(): MeshHost | undefined {
    const mesh = meshHost(this.#core.world, this.#meshPorts());
    return mesh && this.hostRules.withPaths(mesh);
  }

  firewallDifferences(): FirewallDifference[] {
    const { world } = this.#core;
    const host = hostState(world) ?? { bridges: hostBridges(world), ports: [] };
    return this.hostRules.differences(host, meshHost(world, this.#meshPorts()));
  }

  /** Returns the VXLAN filter, or undefined outside a swarm. */
  #tunnels(): PlannedTable | undefined {
    const core = this.#core;
    const { cluster } = core;
    const overlays = [...core.networks.others()].filter(({ spec }) => spec.driver === "overlay");
    if (!cluster || (overlays.length === 0 && core.missing("overlay"))) return undefined;
    const hosts = [...overlays.flatMap(({ spec }) => this.#cluster.hostsOn(spec.id)), ...this.#cluster.members()];
    const end = { address: cluster.dataPathAddress, wired: true, ...core.tunnelEnd, siblings: core.siblingDevices };
    return tunnelTable(cluster, hosts, end, [...bridgesOf(core).names, INGRESS_VETH_NAME], overlays.length > 0);
  }

  /** Whether the set of hosts changed since the VXLAN filter was loaded. */
  tunnelsChanged(): boolean {
    const table = this.#tunnels();
    return table !== undefined && this.#core.namespaces.host.loaded.get(tableId(table))?.table.body !== table.body;
  }

  hostSysctls(): Record<string, string> {
    const mesh = meshHost(this.#core.world, this.#meshPorts());
    return mesh ? meshHostSysctls(mesh) : {};
  }

  /** Whether this kernel can return a task's replies through the client's entry node. */
  get returns(): boolean {
    return hasKernelFeature("nftEgress");
  }

  /** The planned ports of the routing mesh. */
  get mesh(): readonly MeshPort[] {
    return this.#meshPorts();
  }

  /** Finds a mesh port by protocol and host port. */
  meshPort({ protocol, hostPort }: Pick<PublishedPort, "protocol" | "hostPort">): MeshPort | undefined {
    return this.#meshPorts().find((port) => port.protocol === protocol && port.publishedPort === hostPort);
  }

  /** The task that a UDP client of the userland proxy gets on a port with client affinity. */
  datagramRoute(published: PublishedPort, client: string): DatagramRoute | undefined {
    const { world, namespaces } = this.#core;
    const port = this.meshPort(published);
    const task = port && stickyMeshTask(world, port, client);
    if (!task) return undefined;
    const ns = namespaces.find(sandboxKey(INGRESS_SANDBOX_ID))?.ns;
    // Like a NATed flow, a proxied flow stays with its task while that task drains.
    const isGone = () => !this.#meshTaskNames(this.#meshPorts()).has(task.task);
    return ns && { ns, address: task.address, port: port.publishedPort, isGone };
  }

  /**
   * Returns the names of all tasks on the ingress network, including draining ones. The list of ports serves only as
   * the cache key, because it is rebuilt whenever the participants change.
   */
  readonly #meshTaskNames = memoize((_: readonly MeshPort[]) => {
    const participants = this.#cluster.participants(ingressOf(this.#core.world)?.spec.id ?? "");
    return new Set(participants.map(({ name }) => name));
  });

  #meshPorts(): readonly MeshPort[] {
    const ingress = ingressOf(this.#core.world);
    if (!ingress) return [];
    this.#mesh ??= this.#supported(
      meshPorts(this.#cluster.participants(ingress.spec.id), this.#cluster.entryNodes(), this.returns),
    );
    return this.#mesh;
  }

  /**
   * Removes the ports or options that this host's kernel cannot support. Other nodes decide which ports exist, and a
   * table that cannot be loaded would block every network change on this host.
   */
  #supported(ports: MeshPort[]): MeshPort[] {
    if (ports.length === 0 || this.#core.missing("mesh")) return [];
    const lacksAffinity = ports.some(({ sticky }) => sticky) && this.#core.missing("affinity");
    return lacksAffinity ? ports.map(({ sticky: _, ...port }) => port) : ports;
  }

  /** Call after `changed`. Updates the outdated load balancer tables of this network. */
  async show({ spec }: NetworkState): Promise<void> {
    if (!this.#outdated.delete(spec.id)) return;
    const keys: NamespaceKey[] = attachedTo(this.#core.world, spec.id).map(({ sandbox }) => sandboxKey(sandbox.id));
    try {
      await this.#core.settle(spec.ingress ? ["host", ...keys] : keys, "tables");
    } catch (error) {
      this.#outdated.add(spec.id);
      throw error;
    }
  }

  /** Reserves the mesh's ports and proxies what cannot be NATed. Call again when the host's addresses change. */
  reserve(): void {
    this.#reservations.follow(this.#meshPorts(), this.#core.namespaces.host.rtnl.addrs());
  }

  /** Flushes the conntrack entries of UDP flows that predate their port. Call after the mesh's tables were loaded. */
  async flushEarlyUdpFlows(): Promise<void> {
    const ports = this.#meshPorts().filter(({ protocol }) => protocol === "udp");
    const before = this.#udpPorts;
    this.#udpPorts = new Map(ports.map(({ publishedPort, bound }) => [publishedPort, bound]));
    const added = ports
      .filter(
        ({ publishedPort, bound }) =>
          !before.has(publishedPort) || !isDeepStrictEqual(before.get(publishedPort), bound),
      )
      .map(({ publishedPort }) => publishedPort);
    // ingress_sbox is flushed too: a flow that the host kept DNATing to it ended there while the port was unpublished.
    for (const key of [sandboxKey(INGRESS_SANDBOX_ID), "host"] as const) {
      await flushUntranslated(this.#core, new Set(added), key);
    }
  }

  close(): void {
    this.gone.close();
    this.hostRules.close();
    this.atConnect?.[Symbol.dispose]();
  }

  forget(networkId: string): void {
    this.#vips.forget(networkId);
    this.#outdated.delete(networkId);
    this.#core.forgetIngressVeth();
    this.gone.forget(networkId);
    this.#mesh = undefined;
    if (!ingressOf(this.#core.world)) this.#udpPorts = new Map();
    this.reserve();
  }
}
