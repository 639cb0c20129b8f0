/** Writes containers and networks into the data root of a stopped skeind, with their ids, and removes them again. */
import { join } from "node:path";
import { conflict, notFound } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { nullLogger } from "../../base/log.ts";
import { namesIn, readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { claim } from "../../daemon/directory-locks.ts";
import { runtimeDirectories } from "../../daemon/previous-runtime.ts";
import type { DaemonConfig } from "../../daemon/settings.ts";
import { rootfsSpec } from "../../engine/containers/config/spec.ts";
import { networkSpecOf } from "../../engine/networks/networks.ts";
import { createNetworkController } from "../../network/controller.ts";
import { startRuntime } from "../../runtime/runtime.ts";
import type { Image, Runtime } from "../../runtime/types.ts";
import { type InspectedNetwork, inspectedName } from "../inventory.ts";
import { type Conversion, type MovedContainer, readImageIds } from "../journal.ts";
import { withComposeImages } from "./compose-labels.ts";
import { containerRecordOf } from "./container-record.ts";
import { ensureDirectory, flush, replaceTree } from "./files.ts";
import { copyLogs, hasJsonLog, skeinLayers } from "./layers.ts";

/**
 * Runs `work` on Skein's containerd. It touches no network, so Docker may be running. skeind cannot start meanwhile.
 */
export async function withRuntime<T>(config: DaemonConfig, work: (runtime: Runtime) => Promise<T>): Promise<T> {
  ensureDirectory(config.runDir, 0o711);
  using _lock = claim(config);
  const options = {
    ...runtimeDirectories(config),
    ...(config.containerd !== undefined && { address: config.containerd }),
    ociRuntimes: config.ociRuntimes,
    // The runtime removes this cgroup's empty children when it ends, so it must not be one that Docker uses.
    cgroupParent: "/skein-takeover",
  };
  await using runtime = await startRuntime(options, nullLogger);
  return await work(runtime);
}

const containerDir = (dataRoot: string, id: string): string => join(dataRoot, "containers", id);
const networksDir = (dataRoot: string): string => join(dataRoot, "network", "networks");

/** The containers are written stopped and without a restart policy. */
export async function addContainers(
  config: DaemonConfig,
  runtime: Runtime,
  conversion: Conversion,
  containers: readonly MovedContainer[],
): Promise<void> {
  const ids = readImageIds(config.dataRoot);
  const byName = await runtime.images.finder();
  const find = (ref: string) => byName(ids[ref] ?? ref);
  const identityOf = (image: Image | undefined) => image && { id: image.id, manifest: image.packed?.manifest.digest };
  ensureDirectory(join(config.dataRoot, "volumes"), 0o710);
  for (const moved of containers) {
    const { Id, Image } = moved.stopped;
    const image = (ids[Id] ? find(Id) : undefined) ?? find(Image);
    if (!image) throw notFound(`the image of the container ${inspectedName(moved.stopped)} is missing`);
    const record = containerRecordOf(moved, image.id, conversion, config, find);
    const Labels = await withComposeImages(moved.stopped, identityOf(image), async (ref) => identityOf(find(ref)));
    const dir = containerDir(config.dataRoot, Id);
    ensureDirectory(dir, 0o710);
    await runtime.create(rootfsSpec(record));
    // Waits for the snapshot, which is created in the background.
    await runtime.writableSize(Id);
    if (moved.layer) replaceTree(moved.layer, await skeinLayers(config)(moved.stopped));
    if (hasJsonLog(moved.stopped)) copyLogs(moved.logs, Id, dir, Id);
    writeFileAtomic(join(dir, "container.json"), JSON.stringify({ ...record, config: { ...record.config, Labels } }));
  }
  flush(config.dataRoot);
}

export async function removeContainers(dataRoot: string, runtime: Runtime, ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    await runtime.remove(id);
    removeTree(containerDir(dataRoot, id));
  }
}

/**
 * Creates Docker's networks in Skein. Docker's bridges must be gone, or Skein would take them for the user's and never
 * create them again.
 */
export async function addNetworks(config: DaemonConfig, networks: readonly InspectedNetwork[]): Promise<void> {
  const specs = networks.map((network) => ({ ...specOf(network), id: network.Id, created: network.Created }));
  // Docker chooses another subnet for its default bridge if the usual one is taken, and keeps it.
  const pools = specs.find(({ name }) => name === "bridge")?.ipam.config ?? [];
  await using controller = await createNetworkController({
    stateDir: join(config.dataRoot, "network"),
    netnsDir: join(config.runDir, "netns"),
    resolverDir: join(config.runDir, "dns"),
    resolvConf: config.resolvConf,
    bridge: config.bridge.pools.length > 0 ? config.bridge : { ...config.bridge, pools, isInherited: true },
    forwardsAll: config.forwardsAll,
    isDenialPolicy: true,
    ...(config.addressPools.length > 0 && { defaultAddressPools: config.addressPools }),
    log: nullLogger,
  });
  for (const spec of specs) {
    if (spec.name === "bridge" || controller.get(spec.id)) continue;
    const other = controller.list().find(({ name }) => name === spec.name);
    if (other && other.name !== "docker_gwbridge") throw conflict(`Skein already has a network ${spec.name}`);
    // This docker_gwbridge is a leftover of an earlier swarm.
    if (other) await controller.remove(other.id);
    await controller.create(spec);
  }
}

export const specOf = (network: InspectedNetwork) => {
  const request = requestOf(network);
  return networkSpecOf(request, request.ConfigOnly ? "bridge" : request.Driver, 0);
};

/**
 * The request that creates the network. Inspecting one also shows what it inherits, which a request must not repeat.
 */
export function requestOf({ Id: _id, Created: _created, ...network }: InspectedNetwork) {
  const request = { ...network, Scope: "", CheckDuplicate: true };
  if (network.ConfigOnly) return { ...request, Driver: "" };
  if (!network.ConfigFrom?.Network) return request;
  return { ...request, IPAM: undefined, Options: {}, Labels: {}, EnableIPv4: undefined, EnableIPv6: undefined };
}

export function removeNetworks(dataRoot: string, networks: readonly InspectedNetwork[]): void {
  for (const { Id } of networks) removeTree(join(networksDir(dataRoot), `${Id}.json`));
}

const named = struct({ name: str, spec: struct({ name: str }) });

/** The names in Skein's data root. Reads only files, so that a check changes nothing. */
export function namesInSkein(dataRoot: string): Record<"container" | "network" | "volume", Set<string>> {
  const read = (path: string) => {
    try {
      return named(JSON.parse(readFileIfAny(path) ?? "{}"), "");
    } catch {
      return undefined;
    }
  };
  const containers = namesIn(join(dataRoot, "containers"));
  const networks = networksDir(dataRoot);
  return {
    container: new Set(containers.map((id) => read(join(containerDir(dataRoot, id), "container.json"))?.name ?? "")),
    network: new Set(namesIn(networks).map((file) => read(join(networks, file))?.spec.name ?? "")),
    volume: new Set(namesIn(join(dataRoot, "volumes"))),
  };
}
