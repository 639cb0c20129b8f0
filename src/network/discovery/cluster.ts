/**
 * Runs gossip and holds what it reports about the swarm's networks. `own-records.ts` publishes this node's records.
 * Incoming table and node events are decoded by `tables.ts` and `ingress-nodes.ts`, and are delivered in batches
 * through `onChange`.
 */
import { isDeepStrictEqual } from "node:util";
import { memoizeLast } from "../../base/collections/memo.ts";
import { messageOf } from "../../base/errors.ts";
import { plainIp } from "../../base/net/address.ts";
import type { NodeRemoval } from "../../base/net/removed-node.ts";
import { GOSSIP_PORT, probeTcp } from "../../base/net/tcp-probe.ts";
import { createGossip } from "../../gossip/gossip.ts";
import { type KeyId, keyIds } from "../../gossip/keys.ts";
import type { Gossip, GossipKey, NodeEvent, TableEvent } from "../../gossip/types.ts";
import type { Core } from "../core.ts";
import { dualStack } from "../drivers/overlay.ts";
import type { RemotePeer } from "../plan/fdb.ts";
import { attachedTo } from "../plan/inputs.ts";
import { isClosed, trustsEntryNodes, workloadOf } from "../policy/members.ts";
import type { EndpointState, SandboxState } from "../state.ts";
import type { ClusterNetworking } from "../types.ts";
import { ChangeBatches, type OnChange } from "./change-batches.ts";
import { HostProbes } from "./host-probes.ts";
import { EntryNodes } from "./ingress-nodes.ts";
import { LastResort } from "./last-resort.ts";
import { type EntryNode, MESH_TABLE } from "./mesh-record.ts";
import { OwnRecords } from "./own-records.ts";
import { localParticipants, localStarting, standIns, startsOn, withIpv6 } from "./participants.ts";
import { type ReceivedRecord, RecordCache } from "./record-cache.ts";
import { CLOSED_TABLE, ENDPOINT_TABLE, type Participant, PEER_TABLE, STARTING_TABLE } from "./records.ts";
import { RemovedHosts } from "./removed-hosts.ts";
import { StaleRecords } from "./stale-records.ts";
import { SupersededTasks } from "./superseded.ts";
import { SuspectedHosts } from "./suspected-hosts.ts";
import { type Changed, NetworkTables, type RemoteEndpointRecord } from "./tables.ts";
import { hostDialer, probeAdvertised, TunnelTransport } from "./tunnel.ts";

const withIngressVeth = memoizeLast((peer: RemotePeer, leg: string): RemotePeer => ({ ...peer, leg }));

const withIngressVeths = memoizeLast((peers: readonly RemotePeer[], entryNodes: ReadonlyMap<string, EntryNode>) => {
  const legs = new Map([...entryNodes.values()].map(({ mac, leg }) => [mac, leg]));
  return peers.map((peer) => {
    const leg = legs.get(peer.mac);
    return leg === undefined ? peer : withIngressVeth(peer, leg);
  });
});

export class GossipCluster {
  readonly #core: Core;
  readonly #changes: ChangeBatches;
  readonly #tables = new Map<string, NetworkTables>();
  /** Entry nodes of the mesh, by their gossip names. */
  readonly #entryNodes = new EntryNodes();
  readonly #suspects: SuspectedHosts;
  readonly #stale: StaleRecords;
  readonly #lastResort: LastResort;
  readonly #superseded = new Map<string, SupersededTasks>();
  readonly #cache: RecordCache;
  readonly #removed = new RemovedHosts();
  /** The records that this node announces. */
  readonly own: OwnRecords;
  #gossip: Gossip | undefined;
  #transport: TunnelTransport | undefined;
  #keys: GossipKey[] = [];
  #managers: string[] = [];
  /**
   * Hosts from the cached records, used as gossip seeds. A restarted single manager has no other seeds, and would wait
   * until the others declare it dead and try to reconnect. Cleared once a peer is found.
   */
  #cachedSeeds = new Set<string>();

  readonly #onMembers: () => void;

  /** `onChange` is called when a network's DNS records, backends or peers change, and `onMembers` when `members` may have. */
  constructor(core: Core, onChange: OnChange, onMembers: () => void) {
    this.#core = core;
    this.#changes = new ChangeBatches(core.clock, onChange);
    this.#onMembers = onMembers;
    const { clock, log, store } = core;
    const gossip = () => this.#gossip;
    this.own = new OwnRecords({
      gossip,
      vtep: () => core.cluster?.dataPathAddress,
      isJoined: (networkId) => this.#tables.has(networkId),
      log,
    });
    this.#cache = new RecordCache({
      store,
      heard: (networkId) => this.#records(networkId),
      count: (networkId) => this.#tables.get(networkId)?.size ?? 0,
      clock,
      log,
    });
    this.#lastResort = new LastResort({
      clock,
      probe: (address) => probeAdvertised(core, address),
      changed: (networkId) => this.#mark(networkId, "endpoints"),
    });
    this.#suspects = new SuspectedHosts({
      clock,
      probe: async (address) => (await probeTcp(address, GOSSIP_PORT, hostDialer(core))) !== "nothing",
      changed: (name) => {
        for (const [networkId, tables] of this.#tables) if (tables.owns(name)) this.#mark(networkId, "endpoints");
      },
    });
    this.#stale = new StaleRecords({
      isBusy: (owner) => this.#suspects.isBusy(owner),
      clock,
      gossip,
      tables: this.#tables,
      entryNodes: this.#entryNodes,
      probes: new HostProbes(clock, (address) => probeAdvertised(core, address)),
      changed: (networkId, key, changed) => this.#changed(networkId, key, changed),
      closed: () => {
        for (const { spec } of core.networks.values()) if (spec.ingress) this.#mark(spec.id, "peers", "endpoints");
      },
    });
  }

  get gossip(): Gossip | undefined {
    return this.#gossip;
  }

  /**
   * Loads the cluster membership and the cached records after a restart, so that nothing is torn down in the meantime.
   */
  restore(): void {
    const core = this.#core;
    core.cluster = core.store.cluster();
    this.#removed.set(core.store.removedNodes());
    core.measurePath();
    for (const { spec } of core.networks.values()) {
      if (spec.driver !== "overlay") continue;
      const tables = new NetworkTables();
      this.#tables.set(spec.id, tables);
      for (const record of this.#cache.read(spec.id)) {
        if (record.ownerAddress) this.#cachedSeeds.add(record.ownerAddress);
        const cachedEvent = { ...record, kind: "create", local: false } as const;
        if (record.table === MESH_TABLE) this.#entryNodes.apply({ ...cachedEvent, networkId: spec.id });
        else tables.apply(cachedEvent, core.clock.steady());
      }
    }
  }

  async start(cluster: ClusterNetworking, nodeId: string): Promise<void> {
    this.#removed.ownId = nodeId;
    const before = this.#core.cluster;
    this.#core.cluster = cluster;
    if (before && !isDeepStrictEqual(before, cluster)) await this.#suspend();
    this.#core.measurePath();
    this.#core.store.saveCluster(cluster);
    if (!this.#core.tunnelEnd) {
      this.#core.log.error("this host has no data path address; overlay traffic cannot reach it", {
        dataPathAddress: cluster.dataPathAddress,
        hint: "docker swarm join --data-path-addr",
      });
    }
    await this.#start();
  }

  /** Stops gossip as a daemon restart would: known records stay in use until their hosts confirm or drop them. */
  async #suspend(): Promise<void> {
    const gossip = this.#gossip;
    if (!gossip) return;
    for (const host of this.members()) this.#cachedSeeds.add(host);
    this.#gossip = undefined;
    this.own.clear();
    this.#suspects.clear();
    this.#stale.clear();
    this.#lastResort.clear();
    await gossip[Symbol.asyncDispose]();
    const now = this.#core.clock.steady();
    for (const [networkId, tables] of this.#tables) {
      for (const { table, key, owner } of tables.entries()) tables.markStale(table, key, owner, now);
      // The records of suspected nodes are in use again. Report that now, because their confirmation will not count as
      // a change.
      this.#mark(networkId, "endpoints");
    }
  }

  async setKeys(keys: GossipKey[]): Promise<void> {
    this.#keys = keys;
    if (this.#gossip) this.#gossip.setKeys(keys);
    else await this.#start();
  }

  setManagers(hosts: string[]): void {
    this.#managers = hosts;
    this.#bootstrap();
  }

  get removals(): readonly NodeRemoval[] {
    return this.#removed.removals;
  }

  setRemovals(removals: readonly NodeRemoval[]): void {
    if (isDeepStrictEqual(removals, this.removals)) return;
    this.#removed.set(removals);
    this.#dropRemovedHosts();
    // The records of a host that is admitted again are still in gossip's database.
    for (const networkId of this.resync()) this.#mark(networkId, "peers", "endpoints");
    this.#onMembers();
    // The cache comes first, because `restore` uses all that it has.
    this.#cache.flush();
    try {
      this.#core.store.saveRemovedNodes(removals);
    } catch (error) {
      this.#core.log.warn("failed to store the removed nodes; a restart forgets them until a manager responds", {
        error: messageOf(error),
      });
    }
  }

  /** Drops their records, including the stale ones that would otherwise be a last resort. */
  #dropRemovedHosts(): void {
    for (const [networkId, tables] of this.#tables) {
      for (const record of tables.entries()) {
        if (!this.#removed.ignores(record.ownerAddress)) continue;
        tables.drop(record);
        this.#entryNodes.drop(record.owner);
        this.#mark(networkId, "peers", "endpoints");
      }
    }
  }

  #bootstrap(): void {
    this.#gossip?.setBootstrap([...new Set([...this.#managers, ...this.#cachedSeeds])]);
  }

  /** Starts gossip once both the cluster membership and the keys are known. */
  async #start(): Promise<void> {
    const core = this.#core;
    const { cluster } = core;
    if (this.#gossip || !cluster || this.#keys.length === 0) return;
    const transport = await TunnelTransport.open(core, cluster);
    const gossip = await createGossip({
      transport,
      bindAddress: cluster.bindAddress,
      advertiseAddress: cluster.advertiseAddress,
      mtu: core.options.controlPlaneMtu,
      keys: this.#keys,
      nodeId: this.#removed.ownId,
      log: core.log,
      clock: core.clock,
    }).catch(async (error) => {
      await transport[Symbol.asyncDispose]();
      throw error;
    });
    this.#gossip = gossip;
    this.#transport = transport;
    this.followTunnel();
    gossip.onTable((event) => this.#onTableEvent(event));
    gossip.onNode((event) => this.#onNodeEvent(event));
    this.#bootstrap();
    for (const { spec } of core.networks.values()) if (spec.driver === "overlay") this.join(spec.id);
    this.#stale.begin();
  }

  /** Call when the hosts that are reached through WireGuard may have changed. */
  followTunnel(): void {
    void this.#transport?.follow();
  }

  async stop(): Promise<void> {
    this.#changes.clear();
    this.#cache.forgetAll(this.#tables.keys());
    this.#core.store.saveCluster(undefined);
    const gossip = this.#gossip;
    this.#gossip = undefined;
    this.#keys = [];
    this.#managers = [];
    this.#cachedSeeds.clear();
    this.#forgetSuperseded(this.#tables.keys());
    this.#tables.clear();
    this.#entryNodes.clear();
    this.#suspects.clear();
    this.#stale.clear();
    this.own.clear();
    this.#core.cluster = undefined;
    await gossip?.leave();
  }

  async close(): Promise<void> {
    this.#changes.clear();
    this.#suspects.clear();
    this.#stale.close();
    this.#lastResort.clear();
    this.#forgetSuperseded(this.#tables.keys());
    this.#cache.close();
    await this.#gossip?.[Symbol.asyncDispose]();
  }

  /**
   * Joins a network's gossip and publishes the existing local endpoints. The initial sync continues in the background.
   */
  join(networkId: string): void {
    if (!this.#tables.has(networkId)) this.#tables.set(networkId, new NetworkTables());
    const gossip = this.#gossip;
    if (!gossip) return;
    gossip.joinNetwork(networkId).catch((error) => {
      this.#core.log.warn("initial gossip sync of a network failed", { network: networkId, error: messageOf(error) });
    });
    for (const { sandbox, endpoint } of attachedTo(this.#core.world, networkId)) {
      this.publish(sandbox, endpoint);
      this.announce(sandbox, endpoint);
    }
  }

  leave(networkId: string): void {
    this.#tables.delete(networkId);
    this.#changes.forget(networkId);
    this.#cache.forget(networkId);
    this.#lastResort.forget(networkId);
    this.#forgetSuperseded([networkId]);
    try {
      this.#gossip?.leaveNetwork(networkId);
    } catch (error) {
      this.#core.log.warn("failed to leave a network's gossip", { network: networkId, error: messageOf(error) });
    }
  }

  /** Announces the location of an overlay endpoint and, for ingress_sbox, that this node is a mesh entry. */
  publish(sandbox: SandboxState, endpoint: EndpointState): void {
    const network = this.#core.networks.get(endpoint.networkId);
    // Announce the policy first, so that other hosts guard their bridge ports before they can reach the endpoint.
    this.own.closed(endpoint, (network !== undefined && isClosed(sandbox, network)) || trustsEntryNodes(endpoint));
    this.own.peer(endpoint, workloadOf(sandbox));
    if (network?.spec.ingress && sandbox.kind === "ingress") this.own.entryNode(endpoint);
  }

  /** Announces or withdraws an endpoint's names and service, as its sandbox's state requires. */
  announce(sandbox: SandboxState, endpoint: EndpointState): void {
    if (startsOn(this.#core.world, sandbox, endpoint)) this.own.starting(endpoint);
    else this.own.activity(endpoint, sandbox.activity);
  }

  #onTableEvent(event: TableEvent): void {
    if (event.local || this.#removed.ignores(event.ownerAddress)) return;
    const covered = this.#stale.covers(event);
    if (event.table === MESH_TABLE) {
      if (covered || !this.#entryNodes.apply(event)) return;
      this.#mark(event.networkId, "peers", "endpoints");
      // Only endpoints on Skein nodes have IPv6 addresses, so these may have changed.
      for (const { spec } of this.#core.networks.values()) {
        if (dualStack(spec) && this.#tables.get(spec.id)?.owns(event.owner)) this.#mark(spec.id, "endpoints");
      }
      return;
    }
    if (covered) this.#stale.keep(event);
    else this.#changed(event.networkId, event.key, this.#tables.get(event.networkId)?.apply(event));
  }

  #changed(networkId: string, key: string, changed: Changed | undefined): void {
    if (!changed) return;
    const names = changed === "peers" && this.#tables.get(networkId)?.names(key);
    if (names) this.#mark(networkId, "peers", "endpoints");
    else this.#mark(networkId, changed);
  }

  #onNodeEvent(event: NodeEvent): void {
    this.#suspects.onNode(event);
    this.#stale.node(event);
    if (event.kind === "join") {
      this.#removed.joined(event.address, event.nodeId);
      if (this.#removed.ignores(event.address)) this.#dropRemovedHosts();
      if (this.#cachedSeeds.size > 0) {
        this.#cachedSeeds.clear();
        this.#bootstrap();
      }
      this.#onMembers();
    }
  }

  #mark(networkId: string, ...changed: Changed[]): void {
    this.#changes.add(networkId, changed);
    // Do not cache the events that result from leaving a network.
    if (this.#tables.has(networkId)) this.#cache.changed(networkId);
  }

  /** Returns all received records of a network that are still trusted. */
  #records(networkId: string): ReceivedRecord[] {
    const entryNodes = this.#entryNodes
      .entries(networkId)
      .map((entry) => ({ table: MESH_TABLE, ...entry, ownerAddress: "" }));
    return [...(this.#tables.get(networkId)?.entries() ?? []), ...entryNodes];
  }

  /** Compares the received records with the gossip database. Returns the networks that differed. */
  resync(): string[] {
    const gossip = this.#gossip;
    if (!gossip) return [];
    const differing: string[] = [];
    const there = new Set(gossip.peers().map((peer) => peer.name));
    const inUse = new Set(gossip.peers().map((peer) => peer.address));
    for (const [networkId, tables] of this.#tables) {
      for (const { ownerAddress } of tables.staleRecords()) inUse.add(ownerAddress);
      const entries = (table: string) =>
        gossip.entries(table, networkId).filter(({ ownerAddress }) => !this.#removed.ignores(ownerAddress));
      const count = tables.resync({
        peers: entries(PEER_TABLE),
        endpoints: entries(ENDPOINT_TABLE),
        closed: entries(CLOSED_TABLE),
        starting: entries(STARTING_TABLE),
      });
      const heard = entries(MESH_TABLE);
      const gone = this.#entryNodes.resync(
        networkId,
        heard,
        (owner) => there.has(owner) && gossip.synced(owner, networkId),
      );
      if (count + gone > 0) differing.push(networkId);
    }
    this.#removed.retain((address) => inUse.has(address));
    return differing;
  }

  remotePeers(networkId: string): readonly RemotePeer[] {
    const peers = this.#tables.get(networkId)?.peers() ?? [];
    if (!this.#core.networks.get(networkId)?.spec.ingress) return peers;
    return withIngressVeths(peers, this.#entryNodes.byNode());
  }

  /** Whether network policy restricts the callers of (closes) an endpoint of this network on another host. */
  hasClosedPeers(networkId: string): boolean {
    return this.#tables.get(networkId)?.hasClosed ?? false;
  }

  /** Returns the distinct data path addresses in a network's peer records. */
  hostsOn(networkId: string): readonly string[] {
    return this.#tables.get(networkId)?.hosts() ?? [];
  }

  /** Returns the data path addresses of the other hosts that share a network with this one. */
  hosts(): string[] {
    const own = this.#core.cluster?.dataPathAddress;
    const all = [...this.#tables.keys()].flatMap((id) => this.hostsOn(id));
    return [...new Set(all)].filter((vtep) => vtep !== own).sort();
  }

  /** Entry nodes of the mesh, by gossip name. */
  entryNodes(): ReadonlyMap<string, EntryNode> {
    return this.#entryNodes.byNode();
  }

  /** Returns a network's discovery participants. Starting tasks are among them only if their service has no other. */
  participants(networkId: string): Participant[] {
    return this.#listed(networkId, standIns);
  }

  /** Like `participants`, with all starting tasks, which have names of their own. */
  named(networkId: string): Participant[] {
    return this.#listed(networkId, (starting) => starting);
  }

  /** The few local and starting participants come last, which keeps most of the list stable. */
  #listed(networkId: string, admit: (starting: Participant[], ready: Participant[]) => Participant[]): Participant[] {
    const { healthy, doubtful, local } = this.#byStanding(networkId);
    const starting = this.#starting(networkId).filter(({ owner }) => !this.#suspects.suspended.has(owner));
    // A starting task takes over the host name of a lost one, but does not displace it from its service.
    const others = () =>
      healthy.concat(
        local,
        starting.map((task) => ({ ...task, service: undefined })),
      );
    const ready = healthy.concat(this.#lastResort.select(networkId, doubtful, others), local);
    const all = starting.length > 0 ? ready.concat(admit(starting, ready)) : ready;
    const entryNodes = this.#entryNodes.byNode();
    return withIpv6(this.#core.world, networkId, all, (node) => entryNodes.has(node));
  }

  #starting(networkId: string): Participant[] {
    return (this.#tables.get(networkId)?.starting() ?? []).concat(localStarting(this.#core.world, networkId));
  }

  /**
   * Splits a network's participants into remote healthy ones, remote ones whose node is suspected or down (doubtful),
   * and local ones. Superseded tasks are marked as draining here, so that none displaces a successor whose daemon is
   * restarting.
   */
  #byStanding(networkId: string): Record<"healthy" | "doubtful" | "local", readonly Participant[]> {
    const tables = this.#tables.get(networkId);
    const local = localParticipants(this.#core.world, networkId);
    if (!tables) return { healthy: [], doubtful: [], local };
    const superseded =
      this.#superseded.get(networkId) ??
      new SupersededTasks(this.#core.clock, () => this.#mark(networkId, "endpoints"));
    this.#superseded.set(networkId, superseded);
    const doubtful = tables.doubtful(this.#suspects.suspended);
    superseded.update(tables.running().concat(local), doubtful);
    return {
      healthy: superseded.applyTo(tables.participants(this.#suspects.suspended)),
      doubtful: superseded.applyTo(doubtful),
      local: superseded.applyTo(local),
    };
  }

  #forgetSuperseded(networkIds: Iterable<string>): void {
    for (const id of networkIds) {
      this.#superseded.get(id)?.close();
      this.#superseded.delete(id);
    }
  }

  /** Returns the addresses of all of a network's endpoints, on any host and in any state. */
  taken(networkId: string): string[] {
    return [
      ...attachedTo(this.#core.world, networkId).map(({ endpoint }) => plainIp(endpoint.ipv4)),
      ...this.remotePeers(networkId).map((peer) => peer.address),
    ];
  }

  /** Like `participants`, but includes all starting tasks, suspected nodes and hosts whose daemon is down. IPv4 only. */
  allParticipants(networkId: string): readonly Participant[] {
    const remote = this.#tables.get(networkId)?.running() ?? [];
    return remote.concat(localParticipants(this.#core.world, networkId), this.#starting(networkId));
  }

  /**
   * Whether the deletion of a node's records is final. A node that left may be restarting and return under a new name.
   */
  isFinal(owner: string): boolean {
    return owner === "" || this.#stale.isLost(owner) || this.#isMember(owner);
  }

  #isMember(owner: string): boolean {
    return this.#gossip?.peers().some((peer) => peer.name === owner) ?? false;
  }

  /** Addresses of the hosts that gossip knows, other than removed ones. */
  members(): string[] {
    return this.peers().map((peer) => peer.address);
  }

  /** Returns all remote records of a network, including unused ones. */
  remoteRecords(networkId: string): RemoteEndpointRecord[] {
    return this.#tables.get(networkId)?.remoteRecords() ?? [];
  }

  recordsWithoutService(networkId: string): RemoteEndpointRecord[] {
    return this.#tables.get(networkId)?.recordsWithoutService() ?? [];
  }

  /** Whether the node's tasks are withdrawn because it does not respond. */
  isSuspended(owner: string): boolean {
    if (this.#suspects.isBusy(owner)) return false;
    return this.#suspects.suspended.has(owner) || (this.#stale.isLost(owner) && !this.#isMember(owner));
  }

  keyIds(): KeyId[] {
    return keyIds(this.#keys);
  }

  peers(networkId?: string): { name: string; address: string }[] {
    return this.#gossip?.peers(networkId).filter((peer) => !this.isRemoved(peer)) ?? [];
  }

  /** Whether this node ignores that other member of gossip. */
  isRemoved({ name, address }: { readonly name: string; readonly address: string }): boolean {
    return name !== this.#gossip?.name && this.#removed.ignores(address);
  }
}
