/** Lists an engine's containers, networks, volumes and images through the Engine API, for Docker and Skein alike. */
import { isDeepStrictEqual } from "node:util";
import { anything, bool, type Decoded, dict, int, list, optional, str, struct } from "../base/go-json.ts";
import { shortId } from "../base/id.ts";
import { splitReference } from "../base/image-reference.ts";
import { containerConfig, endpointSettings, hostConfig, networkCreate } from "../engine/request-schemas.ts";
import type { EngineClient } from "./engines/client.ts";
import { withFixedAddresses } from "./host/fixed-addresses.ts";

export const engineInfo = struct({
  ServerVersion: str,
  DockerRootDir: str,
  Driver: str,
  DriverStatus: list(list(str)),
  DefaultRuntime: str,
  Runtimes: dict(() => true),
  SecurityOptions: list(str),
  Containerd: optional(struct({ Address: str, Namespaces: struct({ Containers: str }) })),
  Swarm: struct({ NodeAddr: str, LocalNodeState: str, ControlAvailable: bool, Nodes: int }),
});
export type HostEngineInfo = Decoded<typeof engineInfo>;

export const usesContainerdStore = ({ DriverStatus }: HostEngineInfo): boolean =>
  DriverStatus.some(([, value]) => value === "io.containerd.snapshotter.v1");

const address = struct({
  IPAddress: str,
  /** Not in the API: see `withFixedAddresses`. */
  FixedMacAddress: optional(str),
});
export const inspectedContainer = struct({
  Id: str,
  Name: str,
  Created: str,
  Path: str,
  Args: list(str),
  Image: str,
  RestartCount: int,
  State: struct({
    Status: str,
    Running: bool,
    Paused: bool,
    OOMKilled: bool,
    ExitCode: int,
    Error: str,
    StartedAt: str,
    FinishedAt: str,
  }),
  GraphDriver: struct({ Data: dict(str) }),
  Config: containerConfig,
  HostConfig: hostConfig,
  Mounts: list(struct({ Type: str, Name: str, Source: str, Destination: str, Mode: str, RW: bool, Propagation: str })),
  NetworkSettings: struct({
    Networks: dict((value, path) => ({ ...endpointSettings(value, path), ...address(value, path) })),
  }),
});
export type InspectedContainer = Decoded<typeof inspectedContainer> & {
  /** Whether the swarm created the container. Labels cannot prove that: an image committed from a task has them too. */
  readonly isTask?: true;
};

const identity = struct({ Id: str, Created: str });
export const inspectedNetwork = (value: unknown, path: string) => ({
  ...networkCreate(value, path),
  ...identity(value, path),
});
export type InspectedNetwork = ReturnType<typeof inspectedNetwork>;

export const inspectedVolume = struct({
  Name: str,
  Driver: str,
  CreatedAt: str,
  Labels: dict(str),
  Options: dict(str),
  /** Skein's reason why it cannot read the volume's settings. A plugin's status can have any form. */
  Status: dict(anything),
});
export type InspectedVolume = Decoded<typeof inspectedVolume>;

export const listedImage = struct({ Id: str, RepoTags: list(str), RepoDigests: list(str), Size: int });
export type InventoryImage = Decoded<typeof listedImage>;

export interface Inventory {
  readonly info: HostEngineInfo;
  /** Standalone containers. */
  readonly containers: readonly InspectedContainer[];
  /** The running containers of swarm tasks. They are not moved: the swarm replaces them. */
  readonly tasks: readonly InspectedContainer[];
  /** Every container that is not moved, including `tasks`. */
  readonly others: readonly OtherContainer[];
  /** Local networks, including the default bridge. */
  readonly networks: readonly InspectedNetwork[];
  readonly volumes: readonly InspectedVolume[];
  /** One warning for each plugin whose volumes may be missing from `volumes`. */
  readonly volumeWarnings?: readonly string[];
}

export interface OtherContainer {
  readonly id: string;
  readonly name: string;
  readonly isTask: boolean;
  /** The names of its volumes, which it keeps from being pruned. */
  readonly volumes: readonly string[];
}

/** The name prefix of containers that the commands create for their own use. */
export const TEMPORARY_PREFIX = "skein-takeover-";
/** The directory for the files that a conversion keeps. Docker lists it as a volume if it is in `volumes`. */
export const KEPT_NAME = "skein-takeover";

export const inspectedName = ({ Name }: { readonly Name: string }): string => Name.replace(/^\//, "");
/** Compares documents by content. A map that an engine left out decodes with another prototype than an empty one. */
export const isSameJson = (a: unknown, b: unknown): boolean =>
  isDeepStrictEqual(structuredClone(a), structuredClone(b));
export const isGenerated = (volume: string): boolean => /^[0-9a-f]{64}$/.test(volume);
/** Whether a name refers to one of the usual OCI runtimes, which are interchangeable. */
export const isStandardRuntime = (name: string): boolean =>
  ["", "runc", "crun", "io.containerd.runc.v2"].includes(name);
/** Whether IPv4 is disabled. Docker before release 28 lacks the field, and a network with `ConfigFrom` inherits it. */
export const lacksIpv4 = ({ EnableIPv4, ConfigFrom }: InspectedNetwork): boolean =>
  EnableIPv4 === false && !ConfigFrom?.Network;

export const inspect = (client: EngineClient, ref: string): Promise<InspectedContainer | undefined> =>
  client.find(`/containers/${ref}/json`, inspectedContainer);

const listedContainer = struct({
  Id: str,
  Names: list(str),
  State: str,
  Mounts: list(struct({ Type: str, Name: str })),
});

export async function takeInventory(client: EngineClient): Promise<Inventory> {
  const containers: InspectedContainer[] = [];
  const tasks: InspectedContainer[] = [];
  const others: OtherContainer[] = [];
  const listed = await client.get("/containers/json?all=1", list(listedContainer));
  // Tasks are listed second, so that a task that starts in between is not taken for a standalone container.
  const filters = encodeURIComponent(JSON.stringify({ "is-task": { true: true } }));
  const ofTasks = await client.get(`/containers/json?all=1&filters=${filters}`, list(listedContainer));
  const taskIds = new Set(ofTasks.map(({ Id }) => Id));
  const info = await client.get("/info", engineInfo);
  for (const { Id, Names, State, Mounts } of listed) {
    const isTask = taskIds.has(Id);
    const isGone = State === "removing" || State === "dead";
    const volumes = Mounts.flatMap(({ Type, Name }) => (Type === "volume" ? Name : []));
    if (isTask || isGone) others.push({ id: Id, name: inspectedName({ Name: Names[0] ?? Id }), isTask, volumes });
    if (isGone || (isTask && State !== "running")) continue;
    const container = await inspect(client, Id);
    if (!container || inspectedName(container).startsWith(TEMPORARY_PREFIX)) continue;
    if (isTask) tasks.push({ ...container, isTask });
    else containers.push(withFixedAddresses(container, info.DockerRootDir));
  }
  const { Volumes, Warnings } = await client.get(
    "/volumes",
    struct({ Volumes: list(inspectedVolume), Warnings: list(str) }),
  );
  return inOrder({
    info,
    containers,
    tasks,
    others,
    networks: await client.get("/networks", list(inspectedNetwork)),
    volumes: Volumes,
    volumeWarnings: Warnings,
  });
}

/** Drops the networks and volumes that are not moved, and sorts what depends on others last. */
export const inOrder = (all: Inventory): Inventory => ({
  ...all,
  containers: all.containers.toSorted((a, b) => Date.parse(a.Created) - Date.parse(b.Created)),
  networks: all.networks
    .filter(({ Scope, Name }) => Scope === "local" && Name !== "host" && Name !== "none")
    // A network can take its configuration from another one.
    .sort((a, b) => Number(b.ConfigOnly) - Number(a.ConfigOnly)),
  volumes: all.volumes.filter(({ Name }) => Name !== KEPT_NAME),
});

export const serviceOf = ({ Config, isTask }: InspectedContainer): string =>
  (isTask && Config.Labels["com.docker.swarm.service.name"]) || "";

/** Describes a container in findings: "service NAME" for a task, and "container NAME" otherwise. */
export const workloadLabel = (container: InspectedContainer): string =>
  serviceOf(container) ? `service ${serviceOf(container)}` : `container ${inspectedName(container)}`;

export const imageLabel = ({ Id, RepoTags, RepoDigests }: InventoryImage): string =>
  RepoTags[0] ?? RepoDigests[0] ?? shortId(Id.replace("sha256:", ""));

export async function listImages(client: EngineClient): Promise<InventoryImage[]> {
  const named = (names: string[]) => names.filter((name) => !name.startsWith("<none>"));
  return (await client.get("/images/json?digests=1", list(listedImage))).map((image) => ({
    ...image,
    RepoTags: named(image.RepoTags).filter((name) => !name.includes("@")),
    // containerd's store lists a bare digest for an image that lacks the archive of a layer.
    RepoDigests: named(image.RepoDigests).flatMap((name) =>
      name.includes("@") ? name : named(image.RepoTags).map((tag) => `${splitReference(tag).repository}@${name}`),
    ),
  }));
}
