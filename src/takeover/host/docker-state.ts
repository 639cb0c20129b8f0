/** Brings Docker's networks, volumes and containers up to date with Skein's, through the API of a running dockerd. */
import { dirname, join } from "node:path";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { shortId } from "../../base/id.ts";
import { type EndpointSettings, type HostConfig, resourceFields } from "../../engine/request-schemas.ts";
import type { EngineControl } from "../engines/control.ts";
import {
  type HostEngineInfo,
  type InspectedContainer,
  type InspectedNetwork,
  inspect,
  inspectedName,
  isSameJson,
  listedImage,
  TEMPORARY_PREFIX,
  takeInventory,
} from "../inventory.ts";
import type { MovedContainer } from "../journal.ts";
import type { TakeoverOutput } from "../output.ts";
import { withComposeImages } from "./compose-labels.ts";
import { inspectDockerImage } from "./containerd-images.ts";
import { flush, mountOf, replaceTree } from "./files.ts";
import { isPrimaryNetwork, withFixedAddresses } from "./fixed-addresses.ts";
import { copyLogs, dockerLayers, hasJsonLog } from "./layers.ts";
import { requestOf } from "./skein-state.ts";
import { containerDependencies, inStartOrder, movedEndpoints, noRestart, referredTo } from "./workloads.ts";

/** Appended to the name of a container of Docker's that was removed under Skein. */
const RETIRED_SUFFIX = ".before-skein";
/** The first Docker release in which each of a container's networks can have a fixed MAC address. */
export const ENDPOINT_MAC_SINCE = 25;

/**
 * Creates Skein's networks in Docker. Networks that only Docker has are removed first, because new ones may need their
 * names and subnets.
 */
export async function syncNetworks({ client }: EngineControl, desired: readonly InspectedNetwork[]): Promise<void> {
  const essence = ({ Driver, Internal, Labels, IPAM }: InspectedNetwork) => [Driver, Internal, Labels, IPAM?.Config];
  // Compare the settings too, so that a repeated call recognizes the networks that it has created under new IDs.
  const isSame = (a: InspectedNetwork, b: InspectedNetwork) =>
    a.Id === b.Id || (a.Name === b.Name && (a.Name === "bridge" || isSameJson(essence(a), essence(b))));
  const actual = (await takeInventory(client)).networks;
  for (const network of actual.toReversed()) {
    if (!desired.some((wanted) => isSame(wanted, network))) await client.call("DELETE", `/networks/${network.Id}`);
  }
  for (const network of desired) {
    if (!actual.some((existing) => isSame(existing, network)))
      await client.call("POST", "/networks/create", requestOf(network));
  }
}

/** Renames Docker's containers that Skein no longer has. They stay stopped, and their names are free. */
export async function retireContainers(
  { client }: EngineControl,
  containers: readonly MovedContainer[],
  out: TakeoverOutput,
): Promise<void> {
  const current = new Set(containers.flatMap(({ before, newId }) => [before.Id, newId]));
  const all = (await takeInventory(client)).containers;
  const names = new Set(all.map(inspectedName));
  for (const container of all) {
    const name = inspectedName(container);
    if (current.has(container.Id) || name.endsWith(RETIRED_SUFFIX)) continue;
    const retired = `${name}${names.has(name + RETIRED_SUFFIX) ? `.${shortId(container.Id)}` : ""}${RETIRED_SUFFIX}`;
    await client.call("POST", `/containers/${container.Id}/rename?name=${retired}`);
    out.say(`  ${name} was removed under Skein; Docker's old container is kept as ${retired}`);
  }
}

interface ContainerSync {
  readonly docker: EngineControl;
  readonly info: HostEngineInfo;
  /** All containers of the conversion. The containers being synchronized may refer to any of them. */
  readonly all: readonly MovedContainer[];
  readonly networks: readonly InspectedNetwork[];
  readonly imageIdOf: (sourceId: string) => string;
  /** Docker's path for the source of a bind that Skein has redirected to its own directories. */
  readonly pathOf: (source: string) => string;
  /** Makes the containers' `newId` durable. */
  readonly save: () => void;
}

export const dockerIdOf = ({ before, newId }: MovedContainer): string => newId || before.Id;

/**
 * Creates or updates these containers in Docker, and copies their writable layers and logs. They are left stopped and
 * without a restart policy. A container that Docker still has keeps its ID.
 */
export async function syncContainers(sync: ContainerSync, some: readonly MovedContainer[]): Promise<void> {
  const { client, root } = sync.docker;
  const rename = (id: string, name: string) => client.call("POST", `/containers/${id}/rename?name=${name}`);
  // Give renamed containers temporary names first, because two of them may have swapped names.
  for (const moved of some) {
    const name = inspectedName((await inspect(client, dockerIdOf(moved))) ?? moved.stopped);
    const temporary = temporaryName(moved);
    if (name !== inspectedName(moved.stopped) && name !== temporary) await rename(dockerIdOf(moved), temporary);
  }
  for (const moved of inStartOrder(some)) {
    const { stopped } = moved;
    try {
      const actual = (await inspect(client, dockerIdOf(moved))) ?? (await create(sync, moved));
      if (inspectedName(actual) !== inspectedName(stopped)) await rename(actual.Id, inspectedName(stopped));
      await update(sync, moved, actual);
      const layer = await dockerLayers(sync.info)(actual);
      if (moved.layer && layer) replaceTree(moved.layer, layer, join(dirname(layer), "before-skein"));
      if (hasJsonLog(stopped)) copyLogs(moved.logs, stopped.Id, join(root, "containers", actual.Id), actual.Id);
      if (layer && mountOf(layer) !== mountOf(root)) flush(layer);
    } catch (error) {
      throw new SkeinError("internal", `failed to move the container ${inspectedName(stopped)}: ${messageOf(error)}`);
    }
  }
  if (some.length > 0) flush(root);
}

/** The containers that a starting dockerd would remove because they have --rm, and those that refer to them. */
export function removedAtStart(all: readonly MovedContainer[]): MovedContainer[] {
  const removed: MovedContainer[] = [];
  for (const moved of inStartOrder(all)) {
    const needed = containerDependencies(moved.stopped).map((ref) => referredTo(all, ref));
    if (moved.stopped.HostConfig.AutoRemove || removed.some((other) => needed.includes(other))) removed.push(moved);
  }
  return removed;
}

/**
 * Like `syncContainers`, for a Docker that is in service. It skips running containers and continues after a failure.
 */
export async function syncLate(
  sync: ContainerSync,
  some: readonly MovedContainer[],
  out: TakeoverOutput,
): Promise<void> {
  for (const moved of some) {
    if ((await inspect(sync.docker.client, dockerIdOf(moved)))?.State.Running) continue;
    await syncContainers(sync, [moved]).catch((error) => out.problem(messageOf(error)));
  }
}

const temporaryName = ({ before }: MovedContainer): string => `${TEMPORARY_PREFIX}new-${before.Id}`;

/**
 * Creates the container in Docker under a temporary name, which identifies it if the command is interrupted before its
 * id is in the journal.
 */
async function create(sync: ContainerSync, moved: MovedContainer): Promise<InspectedContainer> {
  const { client } = sync.docker;
  const { Config, Image } = moved.stopped;
  const name = temporaryName(moved);
  if (!(await inspect(client, name))) {
    const imageId = sync.imageIdOf(Image);
    const named = await client.find(`/images/${Config.Image}/json`, listedImage);
    const HostConfig = hostConfigFor(sync, moved.stopped);
    // Docker before release 25 accepts one endpoint here, and its MAC address only in the configuration.
    const primary = movedEndpoints(moved).filter(([network]) =>
      isPrimaryNetwork({ ...moved.stopped, HostConfig }, network),
    );
    const isOlder = Number.parseInt(sync.info.ServerVersion, 10) < ENDPOINT_MAC_SINCE;
    // Docker 28 ignores the MAC address when it connects a stopped container.
    const withMac = isOlder ? [] : movedEndpoints(moved).filter(([, { MacAddress }]) => MacAddress);
    const sharesNetwork = HostConfig.NetworkMode.startsWith("container:");
    const identify = async (ref: string) => {
      const image = await inspectDockerImage(client, ref);
      return image && { id: image.id, manifest: image.variants[0]?.manifest };
    };
    const request = {
      ...Config,
      Labels: await withComposeImages(moved.stopped, await identify(imageId), identify),
      MacAddress: isOlder ? primary[0]?.[1].MacAddress : undefined,
      ...(sharesNetwork && { Hostname: "", ExposedPorts: {} }),
      ...(HostConfig.UTSMode === "host" && { Hostname: "" }),
      Image: named?.Id === imageId ? Config.Image : imageId,
      // [""] clears the entrypoint. Otherwise Docker would use the image's entrypoint.
      Entrypoint: Config.Entrypoint?.length ? Config.Entrypoint : [""],
      HostConfig,
      NetworkingConfig: { EndpointsConfig: Object.fromEntries([...primary, ...withMac]) },
    };
    await client.call("POST", `/containers/create?name=${name}`, request);
  }
  const container = await inspect(client, name);
  if (!container) throw new Error("Docker has lost it");
  moved.newId = container.Id;
  sync.save();
  return container;
}

/** Adapts a `HostConfig` for Docker: it replaces the source engine's IDs and runtime, and names anonymous volumes. */
function hostConfigFor(
  { all, networks, info, pathOf }: ContainerSync,
  { HostConfig: host, Mounts }: InspectedContainer,
) {
  const containerRef = (ref: string) => {
    const other = referredTo(all, ref);
    return other ? dockerIdOf(other) : ref;
  };
  const shared = (mode: string) => mode.replace(/(?<=^container:).*/, containerRef);
  const network = networks.find(({ Id }) => Id === host.NetworkMode)?.Name;
  const volumeAt = (target: string) => Mounts.find(({ Destination }) => Destination === target)?.Name ?? "";
  const Binds = host.Binds.filter((bind) => bind.includes(":"));
  const targets = new Set([...Binds.map((bind) => bind.split(":")[1]), ...host.Mounts.map(({ Target }) => Target)]);
  const implied = Mounts.filter(
    ({ Type, Destination }) =>
      (Type === "volume" || (Type === "bind" && host.VolumesFrom.length > 0)) &&
      pathOf(Destination) === Destination &&
      !targets.has(Destination) &&
      !targets.has(`${Destination}/`),
  );
  return {
    ...host,
    RestartPolicy: noRestart,
    Runtime: host.Runtime in info.Runtimes ? host.Runtime : "",
    NetworkMode: network ?? shared(host.NetworkMode),
    PidMode: shared(host.PidMode),
    IpcMode: shared(host.IpcMode),
    VolumesFrom: [],
    Binds: [
      ...Binds,
      ...implied.map(({ Name, Source, Destination, RW, Propagation }) => {
        const modes = [RW ? "" : "ro", Name || Propagation === "rprivate" ? "" : Propagation].filter(Boolean);
        return [Name || pathOf(Source), Destination, modes.join()].filter(Boolean).join(":");
      }),
    ],
    Mounts: host.Mounts.map((mount) =>
      mount.Type === "volume" ? { ...mount, Source: mount.Source || volumeAt(mount.Target) } : mount,
    ),
  };
}

/** Applies what can change in a container's life: its limits and its networks. */
async function update({ docker: { client, root } }: ContainerSync, moved: MovedContainer, actual: InspectedContainer) {
  const { HostConfig } = moved.stopped;
  // The engines show an unset limit as null, 0 or -1.
  const limits = (Object.keys(resourceFields) as (keyof HostConfig)[]).filter(
    (name) => typeof HostConfig[name] !== "object" && HostConfig[name] && HostConfig[name] !== actual.HostConfig[name],
  );
  if (limits.length > 0) {
    const changed = Object.fromEntries([...limits, "MemorySwap" as const].map((name) => [name, HostConfig[name]]));
    await client.call("POST", `/containers/${actual.Id}/update`, changed);
  }
  const desired = new Map(movedEndpoints(moved));
  const connected = new Map(movedEndpoints({ ...moved, stopped: withFixedAddresses(actual, root) }));
  const path = (network: string, verb: string) => `/networks/${encodeURIComponent(network)}/${verb}`;
  const essence = (settings: EndpointSettings | undefined) =>
    settings && [
      settings.IPAMConfig?.IPv4Address ?? "",
      settings.IPAMConfig?.IPv6Address ?? "",
      settings.MacAddress,
      settings.DriverOpts,
      settings.GwPriority,
      ...settings.Aliases,
    ];
  const isCurrent = (network: string) => isSameJson(essence(desired.get(network)), essence(connected.get(network)));
  for (const network of connected.keys()) {
    if (!isCurrent(network))
      await client.call("POST", path(network, "disconnect"), { Container: actual.Id, Force: true });
  }
  for (const [network, EndpointConfig] of desired) {
    if (!isCurrent(network))
      await client.call("POST", path(network, "connect"), { Container: actual.Id, EndpointConfig });
  }
}
