/**
 * Assembles the engine; start reading here. `createEngine` builds the components around one context, restores the
 * previous daemon's containers, and returns the interface that the API and the swarm executor use.
 */
import { mkdirSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { messageOf } from "../base/errors.ts";
import { noProxies, type ProxySettings } from "../base/http/proxy.ts";
import type { Logger } from "../base/log.ts";
import { makeDirectory } from "../base/storage/file.ts";
import { type Clock, systemClock } from "../base/time/clock.ts";
import type { NetworkController } from "../network/types.ts";
import { noRules, type RegistryRules } from "../runtime/registry/registry-config.ts";
import type { Runtime } from "../runtime/types.ts";
import { ActionCounters } from "./action-counters.ts";
import { createContainers } from "./containers/containers.ts";
import { renewSocket } from "./containers/files/binds.ts";
import { DOCKER_ROOT } from "./containers/files/docker-root.ts";
import { activeUsers } from "./containers/files/volume-mounts.ts";
import { sweepParts } from "./containers/files/volume-subpath.ts";
import { handleLostVolume } from "./containers/lifecycle/lost-volume.ts";
import { powerOff } from "./containers/lifecycle/power-off.ts";
import { restoreContainers } from "./containers/lifecycle/restore.ts";
import { followDns } from "./containers/network/etc-files.ts";
import type { ConnectedSwarm, EngineContext, EnginePaths } from "./context.ts";
import { type ContainerDefaults, containerDefaults } from "./defaults.ts";
import { DeferredCleanup } from "./deferred-cleanup.ts";
import { DiskPressure } from "./disk-pressure.ts";
import { createEvents } from "./events.ts";
import { formerDockerRoot, showAtDockerPaths } from "./former-docker-root.ts";
import type { HostResource } from "./generic-resources.ts";
import { engineId } from "./id.ts";
import { createImages } from "./images/images.ts";
import { Forwarding } from "./logs/forward/forwarding.ts";
import { RetainedLogs } from "./logs/retained-logs.ts";
import { createNetworks } from "./networks/networks.ts";
import { PinnedDisks } from "./pinned-disks.ts";
import type { PluginDirectories } from "./plugins/discovery.ts";
import { PluginHost } from "./plugins/host.ts";
import { ContainerLocks } from "./store/container-locks.ts";
import { ContainerStore, volumeUsers } from "./store/containers.ts";
import { EventStore } from "./store/events.ts";
import { NetworkDirectory } from "./store/networks.ts";
import { PruneExemptions } from "./store/prune-exemptions.ts";
import { VolumeStore } from "./store/volumes.ts";
import { localPathEvent } from "./swarm/blocked-paths.ts";
import { checkManualStart } from "./swarm/manual-start.ts";
import { createTransfers } from "./swarm/volumes/local.ts";
import { type ApiRange, createSystem } from "./system/system.ts";
import type { Engine } from "./types.ts";
import { Databases } from "./volumes/databases.ts";
import { DeletionReports } from "./volumes/deletion-reports.ts";
import { findVolumes, localDirectoryDisk } from "./volumes/directory-contents.ts";
import { DirectoryRecords } from "./volumes/directory-records.ts";
import { createPlugins } from "./volumes/plugins.ts";
import { createVolumes, localDeletionHost } from "./volumes/volumes.ts";

interface EngineOptions {
  readonly runtime: Runtime;
  readonly network: NetworkController;
  /** Survives reboots. */
  readonly root: string;
  /** Cleared by a reboot. */
  readonly run: string;
  /** Overrides the path of Docker's data directory, for tests. */
  readonly dockerRoot?: string;
  /** Where legacy plugins announce themselves. Default: nowhere. */
  readonly pluginDirectories?: PluginDirectories;
  readonly log: Logger;
  readonly clock?: Clock;
  /** Default: the kernel's current host name. */
  readonly hostname?: string | undefined;
  readonly labels?: readonly string[];
  readonly genericResources?: readonly HostResource[];
  /** As given to the runtime, for `docker info`. */
  readonly registries?: RegistryRules;
  readonly defaults?: ContainerDefaults;
  readonly proxies?: () => ProxySettings;
  readonly settingsAwaitingRestart?: () => readonly string[];
  readonly isDebug?: () => boolean;
  readonly api: ApiRange;
  /** Resolves when the node knows whether it is in a swarm. */
  readonly swarmRestored?: Promise<void>;
}

/** Creates the engine and restores the previous daemon's containers. */
export async function createEngine(options: EngineOptions): Promise<Engine & { readonly context: EngineContext }> {
  const { runtime, network, log, clock = systemClock } = options;
  const paths: EnginePaths = {
    root: options.root,
    run: options.run,
    containers: join(options.root, "containers"),
    volumes: join(options.root, "volumes"),
    dockerRoot: options.dockerRoot ?? DOCKER_ROOT,
    formerRoot: formerDockerRoot(options.root),
  };
  mkdirSync(paths.run, { recursive: true, mode: 0o711 });
  makeDirectory(paths.volumes, 0o710);
  let swarm: ConnectedSwarm | undefined;
  const leftovers = new DeferredCleanup(clock, log);
  const forwarding = new Forwarding(join(options.root, "unsent-logs"), clock, log, leftovers);
  const retainedLogs = new RetainedLogs(join(options.root, "retained-logs"), clock, log, leftovers);
  const registry = new ContainerStore(paths.containers, log, leftovers, forwarding);
  const volumes = new VolumeStore(paths.volumes, clock, log, (name) => volumeUsers({ registry }, name));
  const plugins = new PluginHost({
    runtime,
    clock,
    log,
    paths,
    directories: options.pluginDirectories ?? { sockets: [], specs: [] },
    store: volumes,
    hostname: () => options.hostname ?? hostname(),
    isInUse: (name) => activeUsers({ registry }, name).length + registry.mayUse(name).length > 0,
    usersOf: (name) => volumeUsers({ registry }, name),
  });
  const ctx: EngineContext = {
    id: engineId(options.root),
    runtime,
    network,
    clock,
    log,
    events: createEvents(clock),
    paths,
    get hostname() {
      return options.hostname ?? hostname();
    },
    defaults: options.defaults ?? containerDefaults,
    counters: new ActionCounters(),
    registry,
    leftovers,
    settingsAwaitingRestart: options.settingsAwaitingRestart ?? (() => []),
    unshownDockerPaths: showAtDockerPaths(paths.root),
    retainedLogs,
    diskPressure: new DiskPressure([paths.root, join(paths.root, "containerd"), paths.volumes], clock, log, {
      reclaim: () => retainedLogs.reclaim(),
    }),
    pinnedDisks: new PinnedDisks(clock),
    volumes,
    plugins,
    pruneExemptions: new PruneExemptions(join(paths.root, "prune-exemptions.json"), log),
    networks: new NetworkDirectory(network, () => swarm?.networks),
    locks: new ContainerLocks(registry),
    ending: new AbortController(),
    swarm: () => swarm,
    swarmRestored: options.swarmRestored ?? Promise.resolve(),
  };
  const stopNetworkEvents = forwardNetworkEvents(ctx);
  for (const stream of [ctx.events.stream, ctx.events.tasks]) stream.on(() => ctx.counters.events++);
  const history = new EventStore(join(paths.root, "events"), ctx.events, clock, log);
  try {
    sweepParts(paths.run);
  } catch (error) {
    leftovers.note(join(paths.run, "parts"), messageOf(error));
  }
  forwarding.load();
  await restoreContainers(ctx);
  plugins.mounts.lost.on((name) => handleLostVolume(ctx, name));
  plugins.start();
  runtime.sweep();
  await ctx.diskPressure.check();
  const directoryDisk = localDirectoryDisk(ctx);
  const pinnedDirectories = new DirectoryRecords(directoryDisk, clock, log);
  const databases = new Databases(ctx, directoryDisk.identify);
  const deletionReports = new DeletionReports(localDeletionHost(ctx, pinnedDirectories), clock, log);
  return {
    context: ctx,
    runtime,
    network,
    containers: ctx.counters.timedContainers({
      ...createContainers(ctx, (container) =>
        container.record.task
          ? checkManualStart(ctx, pinnedDirectories, container)
          : databases.refuseSecondServer(container),
      ),
      databases: async (ref) => databases.look(ctx.registry.get(ref)),
      serversBeside: async (ref, starting) => databases.serversBeside(ctx.registry.get(ref), starting),
    }),
    images: ctx.counters.timedImages(createImages(ctx, () => pinnedByServices(ctx))),
    volumes: createVolumes(ctx, deletionReports),
    transfers: createTransfers(ctx),
    plugins: createPlugins(ctx),
    networks: createNetworks(ctx),
    system: createSystem(ctx, {
      api: options.api,
      labels: options.labels ?? [],
      genericResources: options.genericResources ?? [],
      registries: options.registries ?? noRules,
      proxies: options.proxies ?? (() => noProxies),
      isDebug: options.isDebug ?? (() => false),
    }),
    events: ctx.events,
    defaults: ctx.defaults,
    diskPressure: ctx.diskPressure,
    retainedLogs,
    pruneExemptions: ctx.pruneExemptions,
    pinnedDirectories,
    pinnedDisks: ctx.pinnedDisks,
    deletionReports,
    findVolumes: (names) => findVolumes(ctx, names, (name) => pinnedDirectories.hadFiles(name)),
    history,
    get swarm() {
      return swarm?.node;
    },
    connectSwarm(node, networks) {
      swarm = { node, networks };
    },
    renewSocket: (path) => renewSocket(ctx, path),
    powerOff: () => powerOff(ctx),
    async [Symbol.asyncDispose]() {
      stopNetworkEvents();
      pinnedDirectories[Symbol.dispose]();
      ctx.pinnedDisks.watch([]);
      deletionReports.connect(undefined);
      ctx.diskPressure[Symbol.dispose]();
      for (const container of ctx.registry.all()) {
        container.cancelRestart?.();
        container.health?.stop();
        container.run?.logBuffer.handOver();
      }
      await plugins[Symbol.asyncDispose]();
      await registry.allWritten();
      await history[Symbol.asyncDispose]();
      await retainedLogs[Symbol.asyncDispose]();
      forwarding[Symbol.dispose]();
    },
  };
}

async function pinnedByServices({ clock, network, runtime, swarm }: EngineContext): Promise<ReadonlySet<string>> {
  const node = swarm()?.node;
  if (node?.local().state !== "active") return new Set();
  const { pinnedImages } = await import("./swarm/images/collect.ts");
  const isSilent = (host: string) => network.isSilent(host);
  return await pinnedImages({ store: runtime.images, node: () => node, isSilent, clock });
}

/** Forwards the network controller's events to `docker events`. */
function forwardNetworkEvents(ctx: EngineContext): () => void {
  return ctx.network.events.on((event) => {
    if (event.kind === "dns") {
      followDns(ctx, event);
      return;
    }
    if (event.kind === "drift") {
      // The attribute names are a public interface.
      const attributes = { name: event.namespace, mended: event.differences.join("; "), total: String(event.total) };
      ctx.events.emit({ type: "network", action: "drift", id: event.namespace, scope: "local", attributes });
      return;
    }
    if (event.kind === "dataPath") {
      ctx.events.emit(localPathEvent(event.path));
      return;
    }
    if (event.kind === "path") {
      const attributes = { name: event.host, mtu: String(event.mtu), expected: String(event.expected) };
      ctx.events.emit({ type: "network", action: "path", id: event.host, scope: "local", attributes });
      return;
    }
    const { network } = event;
    ctx.events.emit({
      type: "network",
      action: event.kind,
      id: network.id,
      // This host's actions are local even on a swarm network. Managers emit the swarm-scoped events.
      scope: "local",
      attributes: {
        name: network.name,
        type: network.driver,
        ...("containerId" in event && { container: event.containerId }),
      },
    });
  });
}
