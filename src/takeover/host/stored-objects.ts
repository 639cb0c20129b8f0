/** Reads Skein's objects from its files and stops its containers, for a return to Docker while skeind does not run. */
import { hostname } from "node:os";
import { join } from "node:path";
import { orAbort } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { nullLogger } from "../../base/log.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { namesIn, readFileIfAny } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { systemClock, timeLimit } from "../../base/time/clock.ts";
import type { DaemonConfig } from "../../daemon/settings.ts";
import { DOCKER_ROOT } from "../../engine/containers/files/docker-root.ts";
import { mountDocument } from "../../engine/containers/inspect.ts";
import { parseSignal } from "../../engine/containers/lifecycle/signals.ts";
import { type ContainerRecord, containerRecord } from "../../engine/store/container-record.ts";
import { ContainerLog } from "../../engine/logs/log.ts";
import { networkDocument } from "../../engine/networks/documents.ts";
import { dockerPluginDirectories } from "../../engine/plugins/discovery.ts";
import { PluginHost } from "../../engine/plugins/host.ts";
import { VolumeStore } from "../../engine/store/volumes.ts";
import { VERSION } from "../../engine/version.ts";
import { readVolume } from "../../engine/store/volume-record.ts";
import { volumeDocument } from "../../engine/volumes/volumes.ts";
import { unmountAll } from "../../kernel/mounts/mount.ts";
import { storedNetworks } from "../../network/controller.ts";
import type { Runtime } from "../../runtime/types.ts";
import { readState } from "../../swarm/node/state-file.ts";
import {
  engineInfo,
  type InspectedContainer,
  type Inventory,
  inOrder,
  inspectedContainer,
  inspectedNetwork,
  inspectedVolume,
} from "../inventory.ts";
import type { Conversion } from "../journal.ts";
import { isEmpty } from "./files.ts";
import { withFixedAddresses } from "./fixed-addresses.ts";
import { skeinLayers } from "./layers.ts";
import { installedPlugins } from "./plugins.ts";
import { withRuntime } from "./skein-state.ts";
import { volumeHasFiles, isPluginRecord, isVolume } from "./volumes.ts";
import { recordObjects } from "./workloads.ts";

/** The longest timer, for a container that is never to be killed. */
const UNLIMITED_MS = 2 ** 31 - 1;

/** A record that cannot be read is left out, so its directory is reported and stays behind. */
function recordsIn(dataRoot: string): ContainerRecord[] {
  return namesIn(join(dataRoot, "containers")).flatMap((id) => {
    try {
      const text = readFileIfAny(join(dataRoot, "containers", id, "container.json"));
      return text === undefined ? [] : containerRecord(parseDocument("container", text), "");
    } catch {
      return [];
    }
  });
}

const isMoved = ({ task, state }: ContainerRecord): boolean => !task && !["removing", "dead"].includes(state.status);

/** The ids of the containers that belong to tasks, or whose creation or removal was interrupted. */
export const disposableContainers = (dataRoot: string): string[] => [
  ...recordsIn(dataRoot).flatMap((record) => (isMoved(record) ? [] : record.id)),
  ...namesIn(join(dataRoot, "containers")).filter((id) => isEmpty(join(dataRoot, "containers", id))),
];

/** Converts a record to an inspect document. A container counts as running if skeind would keep it up or start it. */
function documentOf(record: ContainerRecord): InspectedContainer {
  const { state, hostConfig } = record;
  const startsAtBoot = record.endedByHost === true && hostConfig.RestartPolicy.Name !== "no";
  const Running = ["running", "paused", "restarting"].includes(state.status) || startsAtBoot;
  const networks = Object.entries(record.networks).map(([name, { settings }]) => [name, settings]);
  const document = {
    Id: record.id,
    Name: `/${record.name}`,
    Created: record.created,
    Path: record.path,
    Args: record.args,
    Image: record.imageId,
    RestartCount: record.restartCount,
    Config: record.config,
    HostConfig: hostConfig,
    State: {
      Status: state.status,
      Running,
      Paused: state.status === "paused",
      OOMKilled: state.oomKilled,
      ExitCode: state.exitCode,
      Error: state.error,
      StartedAt: state.startedAt,
      FinishedAt: state.finishedAt,
    },
    Mounts: record.mounts.filter(({ type, fromMounts }) => type !== "tmpfs" || fromMounts).map(mountDocument),
    NetworkSettings: { Networks: Object.fromEntries(networks) },
  };
  return { ...inspectedContainer(document, ""), ...(record.task && { isTask: true }) };
}

export function storedInventory(dataRoot: string): Inventory {
  const records = recordsIn(dataRoot);
  const node = readState(join(dataRoot, "swarm"));
  const Swarm = node
    ? { NodeAddr: splitHostPort(node.advertiseAddr)?.host, LocalNodeState: "active", ControlAvailable: node.manager }
    : { LocalNodeState: "inactive" };
  const volumes = namesIn(join(dataRoot, "volumes"))
    .filter((name) => [isVolume, isPluginRecord].some((is) => is({ name: "Skein", root: dataRoot }, name)))
    .flatMap((name) => readVolume(join(dataRoot, "volumes", name), name) ?? []);
  return inOrder({
    info: engineInfo({ ServerVersion: VERSION, DockerRootDir: dataRoot, Driver: "overlay2", Swarm }, ""),
    containers: records.filter(isMoved).map((record) => withFixedAddresses(documentOf(record), dataRoot)),
    tasks: records.filter(({ task, state }) => task && state.status === "running").map(documentOf),
    others: records
      .filter((record) => !isMoved(record))
      .map(({ id, name, task, mounts }) => ({
        id,
        name,
        isTask: task !== undefined,
        volumes: mounts.flatMap((mount) => (mount.type === "volume" ? mount.name : [])),
      })),
    networks: storedNetworks(join(dataRoot, "network")).map((spec) => inspectedNetwork(networkDocument(spec), "")),
    volumes: volumes.map((volume) => inspectedVolume(volumeDocument(volume), "")),
  });
}

/** Stops a container with its own signal and timeout. Its output is logged meanwhile, or a full pipe would block it. */
async function stop(runtime: Runtime, record: ContainerRecord, config: DaemonConfig, isPaused: boolean): Promise<void> {
  const { id, hostConfig } = record;
  const process = await runtime.adopt(id);
  if (process) {
    const log = new ContainerLog(
      join(config.dataRoot, "containers", id, `${id}-json.log`),
      hostConfig.LogConfig,
      nullLogger,
    );
    process.io.onOutput((chunk) => log.write(chunk));
    if (isPaused) await runtime.unpause(id);
    // The container may have exited already.
    await runtime.kill(id, parseSignal(record.config.StopSignal || "SIGTERM")).catch(() => {});
    const seconds = record.config.StopTimeout ?? config.containers.stopTimeout;
    using limit = timeLimit(systemClock, seconds < 0 ? UNLIMITED_MS : seconds * 1000);
    await orAbort(
      process.exit.then(() => process.io.drained),
      limit.signal,
    ).catch(() => {});
    log.end();
  }
  await runtime.end(id);
}

/** Has the plugins unmount their volumes, and stops the managed ones. */
async function stopPlugins(runtime: Runtime, config: DaemonConfig, { pluginVolumes }: Conversion): Promise<void> {
  const clock = systemClock;
  const log = nullLogger;
  if (pluginVolumes.length + installedPlugins({ root: config.dataRoot }).length === 0) return;
  const store = new VolumeStore(join(config.dataRoot, "volumes"), clock, log, () => []);
  await using plugins = new PluginHost({
    runtime,
    clock,
    log,
    store,
    paths: { root: config.dataRoot, run: config.runDir, dockerRoot: DOCKER_ROOT },
    directories: dockerPluginDirectories,
    hostname: () => config.hostname ?? hostname(),
    isInUse: () => false,
    usersOf: () => [],
  });
  plugins.start();
  await Promise.all(plugins.volumesOf().map((name) => store.mounts.run(name, () => {})));
  await plugins.powerOff();
}

/** Like `stopWorkloads`. The records keep their restart policies, because skeind cannot start during a conversion. */
export async function stopStoredWorkloads(
  config: DaemonConfig,
  conversion: Conversion,
  save: () => void,
): Promise<void> {
  const { dataRoot } = config;
  await withRuntime(config, async (runtime) => {
    const inventory = storedInventory(dataRoot);
    conversion.containers = [];
    for (const container of inventory.containers) {
      const layer = await skeinLayers(config)(container);
      const logs = join(dataRoot, "containers", container.Id);
      conversion.containers.push({ stopped: container, before: container, layer, logs, vanished: false, newId: "" });
    }
    recordObjects({ name: "Skein", root: dataRoot }, inventory, conversion);
    save();
    const paused = new Set((await runtime.list()).flatMap((container) => (container.paused ? container.id : [])));
    const stops = recordsIn(dataRoot).map((record) =>
      stop(runtime, record, config, paused.has(record.id)).catch((error) => {
        throw new Error(`failed to stop the container ${record.name}: ${messageOf(error)}`);
      }),
    );
    for (const result of await Promise.allSettled(stops)) if (result.status === "rejected") throw result.reason;
    await stopPlugins(runtime, config, conversion);
  });
  for (const volume of conversion.volumes)
    if (!volumeHasFiles(volume)) unmountAll(join(dataRoot, "volumes", volume.Name, "_data"));
}
