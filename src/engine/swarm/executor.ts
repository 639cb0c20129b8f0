/** Implements the agent's `Executor` interface on top of the engine and its network controller. */
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import type { PinnedResources, WireguardHosts } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { BlockedPath, HeldNetwork, Node, Reattachment, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { EncryptionKey, NodeDescription } from "#proto/docker/swarmkit/types_pb.js";
import { Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { PortProbeReply, PortProbeRequest } from "../../base/net/port-probe.ts";
import type { NodeRemoval } from "../../base/net/removed-node.ts";
import type { StackChange } from "../../base/net/stack-names.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { GossipKey } from "../../gossip/types.ts";
import type { ClusterNetworking, WireguardHost } from "../../network/types.ts";
import type { TaskCheck } from "../../swarm/calls/check-calls.ts";
import { announcedFeatures } from "../../swarm/specs/features.ts";
import { expandContainerSpec, templateContext } from "../../swarm/specs/templates.ts";
import { worksBehindNat } from "../../swarm/status/nat.ts";
import {
  type Dependencies,
  type Executor,
  type RemovedTaskLogs,
  type SendDeletedVolumes,
  TaskRejected,
} from "../../swarm/types.ts";
import type { HostResource } from "../generic-resources.ts";
import type { Engine } from "../types.ts";
import { VERSION } from "../version.ts";
import { localBlockedPaths } from "./blocked-paths.ts";
import { checkMounts } from "./container.ts";
import { ContainerController } from "./controller.ts";
import { DatabaseWatch } from "./database-watch.ts";
import { describeHost } from "./describe.ts";
import { heldNetworks } from "./held-networks.ts";
import { SwarmImages } from "./images/swarm-images.ts";
import { localNamesOf } from "./images/uses.ts";
import type { SwarmNetworks } from "./networks.ts";
import { removedTaskLogs } from "./removed-task-logs.ts";
import { blankDependencies } from "./secret-files.ts";
import { deviceFeatures } from "./task-devices.ts";
import { TASK_LABEL } from "./task-label.ts";
import { VolumeRelay } from "./volumes/relay.ts";

const GOSSIP = "networking:gossip";
const IPSEC = "networking:ipsec";

export interface ExecutorOptions {
  readonly engine: Engine;
  readonly networks: SwarmNetworks;
  readonly clock: Clock;
  readonly log: Logger;
  readonly hostname: () => string;
  /** Serves a connection on which a manager sends requests to this host. */
  readonly serve?: ((connection: Duplex) => void) | undefined;
  /** Labels of the daemon (`skeind --label`). */
  readonly labels: Readonly<Record<string, string>>;
  readonly genericResources: readonly HostResource[];
  readonly canMoveVolumes?: (() => Promise<boolean>) | undefined;
  /** This node's swarm addresses, once they are known. The data path port comes from the node object. */
  readonly place: () => Omit<ClusterNetworking, "dataPathPort"> | undefined;
}

/** The keys of one subsystem, in the network controller's format. */
export function subsystemKeys(keys: readonly EncryptionKey[], subsystem: string): GossipKey[] {
  return keys
    .filter((key) => key.subsystem === subsystem)
    .map((key) => ({ key: key.key, lamportTime: key.lamportTime }));
}

export class HostExecutor implements Executor {
  readonly images: SwarmImages;
  readonly removedTaskLogs: RemovedTaskLogs;
  readonly #options: ExecutorOptions;
  readonly #volumeRelay: VolumeRelay;
  readonly #databaseWatch: DatabaseWatch;
  /** Ensures that cluster networking starts once, whichever message from the managers arrives first. */
  readonly #mutex = new Mutex();
  #cluster: ClusterNetworking | undefined;
  #keys: EncryptionKey[] = [];
  #managers: string[] = [];
  #isManager = false;
  #description: NodeDescription | undefined;

  constructor(options: ExecutorOptions) {
    this.#options = options;
    this.images = new SwarmImages(options.engine, options.clock, options.log);
    this.removedTaskLogs = removedTaskLogs(options.engine.retainedLogs);
    this.#databaseWatch = new DatabaseWatch(options.clock);
    this.#volumeRelay = new VolumeRelay(() => options.engine.swarm, options.clock);
  }

  acceptImages(socket: Socket, nodeId: string): void {
    this.images.accept(socket, nodeId);
  }

  acceptVolumes(socket: Socket, nodeId: string): void {
    void this.#volumeRelay.accept(socket, nodeId);
  }

  answer(connection: Duplex): void {
    const { serve } = this.#options;
    if (serve) serve(connection);
    else connection.destroy();
  }

  async describe(): Promise<NodeDescription> {
    const { engine, hostname, labels, genericResources } = this.#options;
    const place = this.#options.place();
    const address = place?.dataPathAddress ?? "";
    const wireguard = address === "" ? undefined : engine.network.wireguard();
    const description = describeHost({
      hostname: hostname(),
      labels,
      genericResources,
      engineVersion: VERSION,
      networkDrivers: engine.network.drivers(),
      volumePlugins: engine.plugins.volumeDrivers(),
      encryption: engine.network.encryption(address),
      dataPathAddress: address,
      lanAddress: place?.isBehindNat ? place.bindAddress : undefined,
      gossipAddress: place?.advertiseAddress === address ? undefined : place?.advertiseAddress,
      hasDiskPressure: engine.diskPressure.problem !== undefined,
      features: [
        ...(await deviceFeatures(engine.defaults)),
        ...announcedFeatures({
          "network-policy": engine.network.enforcesPolicy(),
          "volume-move": (await this.#options.canMoveVolumes?.()) ?? false,
        }),
      ],
      wireguard: wireguard && { ...wireguard, address },
    });
    this.#description = description;
    return description;
  }

  onDescriptionChange(listener: () => void): () => void {
    const { diskPressure, plugins } = this.#options.engine;
    const stops = [diskPressure.onChange(listener), plugins.onVolumeDriversChange(listener)];
    return () => {
      for (const stop of stops) stop();
    };
  }

  configure(node: Node): Promise<void> {
    this.#isManager = node.managerStatus !== undefined;
    return this.#mutex.run(async () => {
      await this.#joinCluster(node.id, node.VXLANUDPPort || 4789);
      // The managers give every node an address on the ingress network, whether or not it can use it.
      const attachments = node.attachments.filter(
        ({ network }) => !this.#cluster?.isBehindNat || worksBehindNat(network),
      );
      await this.#options.networks.configure({ ...node, attachments });
    });
  }

  setNetworkKeys(keys: EncryptionKey[]): Promise<void> {
    return this.#mutex.run(async () => {
      this.#keys = keys;
      if (this.#cluster) await this.#applyKeys();
    });
  }

  setWireguardHosts(update: WireguardHosts | undefined): Promise<void> {
    return this.#options.engine.network.setWireguardHosts(update?.hosts.map(wireguardHostOf));
  }

  natEndpoints() {
    return this.#options.engine.network.natEndpoints();
  }

  probeGossipPort(host: string) {
    return this.#options.engine.network.probeGossipPort(host);
  }

  setRemovedNodes(removals: readonly NodeRemoval[]): void {
    this.#options.engine.network.setRemovedNodes(removals);
  }

  removedNodes(): readonly NodeRemoval[] {
    return this.#options.engine.network.removedNodes();
  }

  updateStacks(changes: readonly StackChange[], isComplete: boolean): void {
    this.#options.engine.network.updateStacks(changes, isComplete);
  }

  wireguardObstacle(): string | undefined {
    return this.#options.engine.network.wireguardObstacle();
  }

  probePorts(request: PortProbeRequest): Promise<PortProbeReply> {
    return this.#options.engine.network.probePorts(request);
  }

  setPinnedResources({ volumes, images, directories, services }: PinnedResources): void {
    this.#options.engine.pinnedDirectories.watch(directories, services);
    this.#options.engine.pinnedDisks.watch(directories);
    this.#options.engine.pruneExemptions.set({ volumes, images: [...new Set(images.flatMap(localNamesOf))] });
  }

  reportDeletedVolumesTo(send: SendDeletedVolumes | undefined): void {
    this.#options.engine.deletionReports.connect(send);
  }

  setManagers(hosts: string[]): void {
    this.#managers = hosts;
    if (this.#cluster) this.#options.engine.network.setManagers(hosts);
  }

  isSilent(host: string): boolean | undefined {
    return this.#options.engine.network.isSilent(host);
  }

  gossipHosts(): string[] {
    const { network } = this.#options.engine;
    const members = network.view.gossip()?.members ?? [];
    const others = members.filter(
      ({ self, state, address }) => !self && state !== "left" && !network.isBehindNat(address),
    );
    return [...new Set(others.sort((a, b) => a.sinceMs - b.sinceMs).map(({ address }) => address))];
  }

  blockedPaths(): BlockedPath[] {
    return localBlockedPaths(this.#options.engine.network);
  }

  async #applyKeys(): Promise<void> {
    if (this.#keys.length === 0) return;
    await this.#options.engine.network.setKeys({
      gossip: subsystemKeys(this.#keys, GOSSIP),
      ipsec: subsystemKeys(this.#keys, IPSEC),
    });
  }

  async #joinCluster(nodeId: string, dataPathPort: number): Promise<void> {
    const { engine, log, place } = this.#options;
    const here = place();
    if (!here) throw new Error("this node's address in the swarm is not known yet");
    const cluster: ClusterNetworking = { ...here, dataPathPort };
    if (this.#cluster && sameCluster(this.#cluster, cluster)) return;
    if (this.#cluster) log.info("this node's cluster network addresses changed", { from: this.#cluster, to: cluster });
    await engine.network.startCluster(cluster, nodeId);
    this.#cluster = cluster;
    engine.network.setManagers(this.#managers);
    await this.#applyKeys();
  }

  /** Cleans up after this node has left the swarm: removes remaining task containers, networks and keys. */
  left(): Promise<void> {
    return this.#mutex.run(async () => {
      const wasLastManager = this.#isManager && this.#managers.length <= 1;
      this.#keys = [];
      this.#managers = [];
      this.#options.networks.clear();
      this.#options.engine.pinnedDirectories.watch([]);
      this.#options.engine.pinnedDisks.watch([]);
      await this.keepOnly(new Set());
      this.removedTaskLogs.removeServices(this.removedTaskLogs.services());
      // A daemon restores the networks also if it never gets a session, as on a host that was removed while it was down.
      if (this.#cluster || this.#options.engine.network.list().some(({ scope }) => scope === "swarm")) {
        this.#cluster = undefined;
        await this.#options.engine.network.stopCluster();
      }
      this.setRemovedNodes([]);
      // A daemon that has had no session yet still probes the stored hosts behind NAT.
      await this.setWireguardHosts(undefined);
      await this.#options.engine.containers.leaveSwarm();
      // Keep the exemptions unless the swarm ends with this node, because its pinned services wait for it to rejoin.
      if (wasLastManager) this.#options.engine.pruneExemptions.set({ volumes: [], images: [] });
    });
  }

  /**
   * Removes the task containers that the agent failed to remove or does not know. Volumes are kept, because
   * the node may only have lost its state.
   */
  async keepOnly(taskIds: ReadonlySet<string>): Promise<void> {
    const { engine, log } = this.#options;
    const filters = new Map([["is-task", ["true"]]]);
    for (const { Id: id, Labels: labels } of await engine.containers.list({ all: true, size: false, filters })) {
      const task = (labels as Record<string, string> | undefined)?.[TASK_LABEL] ?? "";
      if (typeof id !== "string" || taskIds.has(task)) continue;
      try {
        log.info("removing the container of a task that is not assigned to this node", { container: id, task });
        await engine.containers.remove(id, { force: true, volumes: false });
      } catch (error) {
        log.warn("failed to remove the container of a task that is not assigned to this node", {
          container: id,
          error: messageOf(error),
        });
      }
    }
  }

  isAttached(taskId: string): boolean {
    return this.#options.engine.containers.isAttached(taskId);
  }

  heldNetworks(): HeldNetwork[] {
    return heldNetworks(this.#options.engine);
  }

  reattach({ containerId, networkId, address }: Reattachment): Promise<void> {
    return this.#options.engine.containers.reattach(containerId, networkId, address);
  }

  /** Why a task that is not assigned to this node could not start here. Throws if its image cannot be fetched. */
  async checkTask(task: Task, options: TaskCheck, signal: AbortSignal): Promise<string[]> {
    try {
      const controller = await this.controller(task, blankDependencies);
      return await controller.check(options, signal).finally(() => controller.close());
    } catch (error) {
      if (error instanceof TaskRejected) return [error.message];
      throw error;
    }
  }

  async controller(task: Task, dependencies: Dependencies): Promise<ContainerController> {
    const { engine, networks, clock, log } = this.#options;
    const runtime = task.spec?.runtime;
    if (runtime?.case !== "container") throw new TaskRejected(`unsupported runtime: ${runtime?.case ?? "none"}`);
    if (runtime.value.image === "") throw new TaskRejected("dockerexec: image required");
    try {
      const context = templateContext(task, this.#description ?? (await this.describe()));
      const spec = expandContainerSpec(runtime.value, context);
      checkMounts(spec.mounts);
      const host = {
        containers: engine.containers,
        images: engine.images,
        volumes: engine.volumes,
        transfers: engine.transfers,
        pinnedDirectories: engine.pinnedDirectories,
        databaseWatch: this.#databaseWatch,
        peerImages: this.images,
        defaults: engine.defaults,
        devices: { allowed: engine.defaults.allowedDevices, resources: this.#options.genericResources },
        events: engine.events,
        network: engine.network,
        networks,
        clock,
        log: log.with({ task: task.id }),
      };
      return new ContainerController(host, task, spec, context, dependencies);
    } catch (error) {
      throw error instanceof TaskRejected ? error : new TaskRejected(messageOf(error), { cause: error });
    }
  }
}

function wireguardHostOf(host: WireguardHosts["hosts"][number]): WireguardHost {
  const { publicKey, port, address, seen, lanAddress, seenPort, gossipAddress, isManager } = host;
  return {
    publicKey,
    port,
    address,
    seen,
    ...(lanAddress !== "" && { lanAddress, seenPort }),
    ...(gossipAddress !== "" && { gossipAddress }),
    ...(isManager && { isManager }),
  };
}

const sameCluster = (a: ClusterNetworking, b: ClusterNetworking): boolean =>
  a.bindAddress === b.bindAddress &&
  a.advertiseAddress === b.advertiseAddress &&
  a.dataPathAddress === b.dataPathAddress &&
  a.dataPathPort === b.dataPathPort;
