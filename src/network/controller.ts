/**
 * Implements `NetworkController`; `wiring.ts` assembles the components. Every call changes the state in `Core` and then
 * reconciles the affected namespaces. Gossip updates (`propagation.ts`) and the 30-second resync
 * (`maintenance/resync.ts`) use the same path.
 */
import { isDeepStrictEqual } from "node:util";
import { notFound } from "../base/errors.ts";
import type { NodeRemoval } from "../base/net/removed-node.ts";
import type { StackChange } from "../base/net/stack-names.ts";
import type { PortProbeReply, PortProbeRequest } from "../base/net/port-probe.ts";
import { GOSSIP_PORT, probeTcp } from "../base/net/tcp-probe.ts";
import type { UnreadableRecord } from "../base/storage/unreadable-records.ts";
import { hasKernelFeature } from "../kernel/feature.ts";
import { hasUdpServer, servingTcpSockets, tcpListeners } from "../kernel/sockets/sockdiag.ts";
import { assembleParts, ensureUserChain, type Parts } from "./wiring.ts";
import { Core } from "./core.ts";
import { encryptionMethods } from "./datapath/encryption.ts";
import { hostDialer } from "./discovery/tunnel.ts";
import { decideDenialAsPolicy } from "./host-rules/final-denial.ts";
import { firewallsOf } from "./host-rules/firewalls.ts";
import { explain } from "./plan/explain.ts";
import { attachedTo } from "./plan/inputs.ts";
import { Restore } from "./restore.ts";
import { busyConnections, closedPorts } from "./sandboxes/connections.ts";
import { hasTrafficWith, serviceAddresses, sharesSlot } from "./sandboxes/siblings.ts";
import { hasSubstitute } from "./sandboxes/substitutes.ts";
import { type Activity, GATEWAY_BRIDGE, INGRESS_SANDBOX_ID, type SandboxState, sandboxKey } from "./state.ts";
import { missingCapabilities } from "./support/needs.ts";
import type {
  ClusterNetworking,
  DriverName,
  Endpoint,
  EndpointRequest,
  ListedEndpoint,
  FlowSource,
  NetworkController,
  NetworkControllerOptions,
  NetworkSpec,
  PeerTraffic,
  PortBinding,
  PublishedPort,
  Sandbox,
  SandboxPolicy,
  SandboxRequest,
  TaskGeneration,
  VerboseService,
  WireguardHost,
} from "./types.ts";
import type { FullConntrackTable } from "./maintenance/conntrack-usage.ts";
import { verboseOf } from "./inspect/verbose.ts";
import { publishingOf } from "./datapath/host-ports.ts";

export { parseResolvConf } from "./dns/files.ts";

export { stopResolvers } from "./dns/process/directory.ts";
export { firewallDifferences, type ForwardedPort } from "./host-rules/differences.ts";
export { withoutFinalDenial } from "./host-rules/final-denial.ts";
export { portJudge } from "./host-rules/input/judgement.ts";
export type { InputTable } from "./host-rules/input/types.ts";
export { parseWithJump } from "./host-rules/mesh-path.ts";
export { covers, type InnerEnd } from "./host-rules/matches.ts";
export { HostRulesReader, ipv6Uplinks } from "./host-rules/reader.ts";
export { noHostRules } from "./host-rules/types.ts";
export { storedNetworks } from "./store.ts";
export { destroyNamespaces, tearDownHost } from "./teardown.ts";

export async function createNetworkController(options: NetworkControllerOptions): Promise<NetworkController> {
  const core = new Core(options);
  const controller = new Controller(core);
  try {
    await controller.load();
  } catch (error) {
    core.require("bridge");
    throw error;
  }
  return controller;
}

class Controller implements NetworkController {
  readonly events: NetworkController["events"];
  readonly view: NetworkController["view"];
  readonly prober: NetworkController["prober"] = async (host) =>
    (await import("./trace/prober.ts")).createProber({ ...this.#parts, core: this.#core }, this.view, host);
  readonly dataPaths: NetworkController["dataPaths"];
  readonly #core: Core;
  readonly #parts: Parts;

  constructor(core: Core) {
    this.#core = core;
    this.#parts = assembleParts(core);
    this.events = core.events;
    this.view = this.#parts.view;
    this.dataPaths = this.#parts.dataPaths;
  }

  async load(): Promise<void> {
    this.#core.isDenialPolicy = decideDenialAsPolicy(this.#core);
    // A plan without the host's rules would open the ports that they restrict.
    await this.#parts.datapath.hostRules.read();
    new Restore(this.#core).load();
    this.#parts.cluster.restore();
    this.#parts.wireguard.restore();
    await this.#parts.networks.ensureDefaults();
    await this.#parts.defaultBridge.load();
    ensureUserChain(this.#core, this.#parts.ports);
  }

  drivers(): DriverName[] {
    const found: DriverName[] = ["bridge", "host"];
    if (hasKernelFeature("ipvlan")) found.push("ipvlan");
    if (hasKernelFeature("macvlan")) found.push("macvlan");
    found.push("null");
    if (!this.#core.missing("overlay")) found.push("overlay");
    return found;
  }

  encryption(dataPathAddress: string) {
    return encryptionMethods(this.#core, dataPathAddress);
  }

  wireguard() {
    return this.#parts.wireguard.own;
  }

  wireguardObstacle(): string | undefined {
    return this.#parts.wireguard.hostObstacle();
  }

  natEndpoints() {
    return this.#parts.wireguard.natEndpoints();
  }

  isBehindNat(address: string): boolean {
    return this.#parts.wireguard.publicAddressOf(address) !== address;
  }

  probeGossipPort(host: string) {
    return probeTcp(host, GOSSIP_PORT, hostDialer(this.#core));
  }

  async probePorts(request: PortProbeRequest): Promise<PortProbeReply> {
    const passed = await this.#parts.dataPaths.probePorts(request);
    const { advertiseAddress: address = "", dataPathAddress = "" } = this.#core.cluster ?? {};
    return { address, dataPathAddress, wireguardObstacle: this.wireguardObstacle() ?? "", passed };
  }

  setWireguardHosts(hosts: readonly WireguardHost[] | undefined): Promise<void> {
    return this.#parts.wireguard.setHosts(hosts);
  }

  updateStacks(changes: readonly StackChange[], isComplete: boolean): void {
    this.#parts.names.updateStacks(changes, isComplete);
  }

  async create(spec: NetworkSpec, options: { lbAddress?: string } = {}): Promise<NetworkSpec> {
    if (spec.scope === "local") return (await this.#parts.networks.createLocal(spec)).spec;
    if (spec.driver === "overlay" && !spec.configOnly) this.#core.require("overlay");
    this.#parts.encryption.require(spec);
    if (spec.ingress) await this.#parts.overlays.replaceIngress(spec);
    if (spec.driver === "overlay" && !spec.configOnly) await this.#parts.overlays.awaitIds(spec);
    using _ = await this.hold(spec.id);
    const state = await this.#parts.networks.createSwarm(spec, options.lbAddress);
    if (spec.driver === "overlay") await this.#parts.overlays.bringUp(state, options.lbAddress);
    return state.spec;
  }

  async checkNetwork(spec: NetworkSpec): Promise<NetworkSpec> {
    if (spec.driver === "overlay") this.#core.require("overlay");
    if (spec.ingress) this.#core.require("mesh");
    this.#parts.encryption.require(spec);
    if (spec.driver === "overlay") await this.#parts.overlays.awaitIds(spec);
    return await this.#parts.networks.checkSwarm(spec);
  }

  checkPort(binding: PortBinding, networks: readonly NetworkSpec[]): void {
    const own = networks.find(({ driver, internal }) => driver !== "overlay" && !internal);
    const name = networks.length === 0 ? "bridge" : GATEWAY_BRIDGE;
    const egress = own ?? this.#core.networks.named(name)[0]?.spec;
    if (egress?.driver !== "bridge" || (networks.length > 0 && networks.every(({ internal }) => internal))) return;
    this.#core.require("ports");
    this.#parts.ports.check(binding, publishingOf(egress));
  }

  async remove(id: string): Promise<void> {
    const state = this.#core.networks.get(id);
    if (!state) throw notFound(`network ${id} not found`);
    if (state.spec.driver === "overlay") return await this.#parts.overlays.removeUnused(state);
    this.#parts.networks.checkRemovable(state);
    await this.#parts.networks.remove(state);
    await this.#parts.defaultBridge.apply();
  }

  get(id: string): NetworkSpec | undefined {
    return this.#core.networks.get(id)?.spec;
  }

  list(): NetworkSpec[] {
    return [...this.#core.networks.values()].map((network) => network.spec);
  }

  unread(): UnreadableRecord[] {
    return this.#core.store.unread();
  }

  endpoints(networkId: string): ListedEndpoint[] {
    const name = this.#core.networks.get(networkId)?.spec.name ?? "";
    return attachedTo(this.#core.world, networkId).map(({ sandbox, endpoint }) => ({
      key: sandbox.kind === "container" ? sandbox.id : sandbox.kind === "ingress" ? INGRESS_SANDBOX_ID : `lb-${name}`,
      name: endpoint.name,
      endpointId: endpoint.id,
      mac: endpoint.mac,
      ipv4: endpoint.ipv4,
      ipv6: endpoint.ipv6,
    }));
  }

  peers(networkId: string): { name: string; address: string }[] {
    return this.#parts.cluster.peers(networkId);
  }

  services(networkId: string): VerboseService[] {
    return verboseOf(this.#parts.cluster.participants(networkId));
  }

  async createSandbox(request: SandboxRequest): Promise<Sandbox> {
    const file = request.mode === "private" ? request.id.slice(0, 12) : undefined;
    const sandbox = await this.#parts.sandboxes.create(request, "container", file);
    return { id: sandbox.id, path: sandbox.path };
  }

  removeSandbox(id: string): Promise<void> {
    return this.#parts.defaultBridge.during(() => this.#parts.sandboxes.remove(id));
  }

  sandbox(id: string): Sandbox | undefined {
    const sandbox = this.#core.sandboxes.get(id);
    return sandbox && { id, path: sandbox.path };
  }

  async connect(sandboxId: string, request: EndpointRequest): Promise<Endpoint> {
    using _ = await this.hold(request.networkId);
    const endpoint = await this.#parts.defaultBridge.during(() => this.#parts.sandboxes.connect(sandboxId, request));
    return this.#parts.sandboxes.shown(this.#parts.sandboxes.get(sandboxId), endpoint);
  }

  disconnect(sandboxId: string, networkId: string): Promise<void> {
    return this.#parts.defaultBridge.during(() => this.#parts.sandboxes.disconnect(sandboxId, networkId));
  }

  sandboxEndpoints(sandboxId: string): Endpoint[] {
    const sandbox = this.#core.sandboxes.get(sandboxId);
    if (!sandbox) return [];
    return sandbox.endpoints
      .filter((endpoint) => endpoint.role === "user")
      .map((endpoint) => this.#parts.sandboxes.shown(sandbox, endpoint));
  }

  publishedPorts(sandboxId: string): PublishedPort[] {
    return [...(this.#core.sandboxes.get(sandboxId)?.ports ?? [])];
  }

  files(sandboxId: string): { hosts: string; resolvConf: string } {
    return this.#parts.names.files(this.#parts.sandboxes.get(sandboxId));
  }

  renameEndpoints(sandboxId: string, name: string): Promise<void> {
    return this.#parts.presence.rename(sandboxId, name);
  }

  get flows(): FlowSource {
    return this.#parts.flows;
  }

  enforcesPolicy(): boolean {
    return !this.#core.missing("policy");
  }

  setPolicy(sandboxId: string, policy: SandboxPolicy): Promise<void> {
    const sandbox = this.#core.sandboxes.get(sandboxId);
    if (!isDeepStrictEqual(sandbox?.policy, policy)) this.#parts.flows.readOf(sandbox);
    return this.#parts.policy.set(sandboxId, policy);
  }

  handOver(sandboxId: string): void {
    this.#parts.sandboxes.handOver(sandboxId);
  }

  setActivity(sandboxId: string, activity: Activity | "starting", generation?: TaskGeneration): Promise<void> {
    return this.#parts.presence.setActivity(sandboxId, activity, generation);
  }

  async acknowledged(sandboxId: string, signal?: AbortSignal): Promise<string[]> {
    const core = this.#core;
    const sandbox = this.#parts.sandboxes.get(sandboxId);
    const wanted = sandbox.activity === "active" ? "serving" : "withdrawn";
    const overlays = sandbox.endpoints.filter(
      ({ role, networkId }) => role === "user" && core.networks.get(networkId)?.spec.driver === "overlay",
    );
    const isGone = () => wanted === "serving" && core.sandboxes.get(sandboxId) !== sandbox;
    const silent = await Promise.all(
      overlays.map(({ networkId, id }) =>
        this.#parts.acknowledgements.acknowledged(networkId, id, wanted, signal, isGone),
      ),
    );
    return [...new Set(silent.flat())];
  }

  closedPorts(sandboxId: string, ports: readonly number[]): number[] {
    const ns = this.#nsOf(sandboxId);
    return closedPorts(ns ? tcpListeners(ns) : [], ports);
  }

  busyConnections(sandboxId: string): number {
    const ns = this.#nsOf(sandboxId);
    if (!ns) return 0;
    const { own, siblings } = this.#serviceAddresses(sandboxId);
    return busyConnections(servingTcpSockets(ns).filter(({ remote }) => !own.has(remote) && !siblings.has(remote)));
  }

  hasListener(sandboxId: string): boolean {
    const ns = this.#nsOf(sandboxId);
    return ns !== undefined && (tcpListeners(ns).some(({ loopback }) => !loopback) || hasUdpServer(ns));
  }

  hasPeers(sandboxId: string): boolean {
    const open = this.#core.namespaces.find(sandboxKey(sandboxId));
    return open !== undefined && hasTrafficWith(open, this.#serviceAddresses(sandboxId).siblings);
  }

  sharesSlot(sandboxId: string): boolean {
    return sharesSlot(this.#core.world, this.#parts.cluster, this.#parts.sandboxes.get(sandboxId));
  }

  #serviceAddresses(sandboxId: string) {
    return serviceAddresses(this.#core.world, this.#parts.cluster, this.#parts.sandboxes.get(sandboxId));
  }

  hasSubstitute(sandboxId: string, hostname: string): boolean {
    const { sandboxes, cluster } = this.#parts;
    return sandboxes.get(sandboxId).endpoints.every((endpoint) => {
      const spec = this.#core.networks.get(endpoint.networkId)?.spec;
      if (!endpoint.service || spec?.driver !== "overlay") return true;
      // The ingress network has no DNS.
      return hasSubstitute(endpoint, cluster.participants(spec.id), spec.ingress ? "" : hostname);
    });
  }

  countTraffic(asker: string, sandboxIds: ReadonlySet<string>): Promise<void> {
    return this.#parts.traffic.count(asker, sandboxIds);
  }

  traffic(sandboxId: string): PeerTraffic[] | undefined {
    return this.#parts.traffic.read(sandboxId);
  }

  #nsOf(sandboxId: string) {
    return this.#core.namespaces.find(sandboxKey(sandboxId))?.ns;
  }

  async restore(alive: ReadonlySet<string>): Promise<void> {
    {
      using _ = this.#parts.outsideNames.hold();
      await this.#parts.names.restore(() => this.#restoreSandboxes(alive));
      for (const network of this.#core.networks.values())
        if (network.spec.ingress) this.#parts.datapath.changed(network);
    }
    await this.#parts.periodicResync.restore();
    this.#parts.policy.restore();
    await this.#parts.defaultBridge.apply();
  }

  async #restoreSandboxes(alive: ReadonlySet<string>): Promise<void> {
    const restore = new Restore(this.#core);
    this.#parts.flows.restore();
    // Conntrack entries point to the stored tasks, so a task removed while the daemon was down must be detected as
    // removed.
    for (const { spec } of this.#core.networks.others())
      if (spec.driver === "overlay") this.#parts.datapath.gone.follow(spec.id);
    for (const sandbox of [...this.#core.sandboxes.values()]) {
      if (sandbox.kind === "container" && !alive.has(sandbox.id)) await this.#parts.sandboxes.remove(sandbox.id);
      else this.#parts.ports.adopt(sandbox.id, sandbox.ports);
    }
    restore.sweepPins();
    await Promise.all([...this.#core.sandboxes.values()].map((sandbox) => this.#serveAgain(sandbox)));
  }

  async #serveAgain(sandbox: SandboxState): Promise<void> {
    const { resolver } = sandbox;
    await this.#parts.presence.serve(sandbox);
    if (!isDeepStrictEqual(sandbox.resolver, resolver)) this.#core.store.saveSandbox(sandbox);
  }

  async startCluster(cluster: ClusterNetworking, nodeId = ""): Promise<void> {
    await this.#parts.networks.ensureGatewayBridge();
    const before = this.#core.cluster;
    await this.#parts.cluster.start(cluster, nodeId);
    this.#gossipMayRun();
    await this.#parts.siblingDevices.follow();
    await this.#parts.overlays.bringUpAll();
    if (!before || isDeepStrictEqual(before, cluster)) return;
    for (const network of this.#core.networks.values()) {
      if (network.spec.driver === "overlay") this.#parts.datapath.changed(network);
    }
    await this.#parts.periodicResync.restore();
  }

  cluster(): ClusterNetworking | undefined {
    return this.#core.cluster;
  }

  async setKeys(keys: Parameters<NetworkController["setKeys"]>[0]): Promise<void> {
    await this.#parts.encryption.setKeys(keys.ipsec);
    await this.#parts.cluster.setKeys(keys.gossip);
    this.#gossipMayRun();
  }

  #gossipMayRun(): void {
    this.#parts.acknowledgements.attach();
    this.#parts.liveness.attach();
    this.#parts.dataPaths.attach();
  }

  setRemovedNodes(removals: readonly NodeRemoval[]): void {
    this.#parts.cluster.setRemovals(removals);
  }

  removedNodes(): readonly NodeRemoval[] {
    return this.#parts.cluster.removals;
  }

  setManagers(hosts: string[]): void {
    this.#parts.cluster.setManagers(hosts);
  }

  isSilent(host: string): boolean | undefined {
    return this.#parts.liveness.isSilent(host);
  }

  hold(networkId: string): Promise<Disposable> {
    return this.#parts.overlays.hold(networkId);
  }

  setLoadBalancers(addresses: ReadonlyMap<string, string>): Promise<void> {
    return this.#parts.overlays.setLoadBalancers(addresses);
  }

  /** Removes the swarm's networking from this host. docker_gwbridge stays, as it does with Docker. */
  async stopCluster(): Promise<void> {
    await this.#parts.overlays.tearDownAll();
    await this.#parts.networks.sweepUnused(true);
    await this.#parts.cluster.stop();
    await this.#parts.encryption.setKeys([]);
    await this.#parts.wireguard.setHosts(undefined);
    this.updateStacks([], true);
    // The VXLAN filter outlives the last overlay network.
    await this.#core.settle(["host"], "tables");
  }

  reconcile(): Promise<string[]> {
    return this.#parts.periodicResync.pass();
  }

  explain(options?: { tables: boolean }): { namespace: string; text: string }[] {
    return this.#core.namespaces.keys().flatMap((key) => {
      const plan = this.#core.planOf(key);
      return plan ? [{ namespace: key, text: explain(plan, options) }] : [];
    });
  }

  paths(): { host: string; mtu: number | undefined; expected: number }[] {
    return this.#parts.pathMtu.list();
  }

  missingCapabilities() {
    return missingCapabilities(this.#core, this.#parts.cluster);
  }

  obstacles(): string[] {
    const { problem } = this.#parts.firewalld;
    return problem === undefined ? [] : [problem];
  }

  firewallDifferences() {
    return this.#parts.datapath.firewallDifferences();
  }

  firewalls() {
    return firewallsOf(this.#core.namespaces.host.nft);
  }

  bridgeMismatch() {
    return this.#parts.defaultBridge.mismatch();
  }

  resolverProblem(): string | undefined {
    return this.#parts.names.problem;
  }

  fullConnectionTables(): FullConntrackTable[] {
    return this.#parts.tables.full();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#parts.periodicResync.close();
    this.#parts.propagation.close();
    await this.#parts.names.detach();
    this.#parts.policy.close();
    this.#parts.flows.follow(undefined);
    this.#parts.tables[Symbol.dispose]();
    this.#parts.ports.close();
    this.#parts.pathMtu.close();
    this.#parts.wireguard.close();
    this.#parts.dataPaths.close();
    this.#parts.advertiser.close();
    this.#parts.datapath.close();
    this.#parts.proxies.close();
    await this.#parts.cluster.close();
    this.#parts.names.close();
    this.#core.close();
  }
}
