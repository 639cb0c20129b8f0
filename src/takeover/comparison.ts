/** Compares a host's objects before and after a conversion, and reports every difference that is not expected. */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { isObject } from "../base/collections/object.ts";
import { anything, list, str, struct } from "../base/go-json.ts";
import { isInSharedDirectory } from "../engine/former-docker-root.ts";
import { checkPluginConfig, pluginDocument } from "../engine/plugins/config.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import type { EngineClient } from "./engines/client.ts";
import {
  type InspectedContainer,
  type InspectedNetwork,
  type InspectedVolume,
  inspectedName,
  isStandardRuntime,
  lacksIpv4,
  listImages,
} from "./inventory.ts";
import { rejection } from "./swarm/findings.ts";

/** The values of a document by their paths, such as `HostConfig.Memory`. */
type Fields = Record<string, string>;
/** The fields of each object, keyed by a description such as "container web". */
export type Snapshot = Record<string, Fields>;

/**
 * Flattens a document into its fields. Null, 0, false, empty strings and empty lists are dropped, because the engines
 * differ in which of them they write for an unset value.
 */
function fieldsOf(document: unknown, path = "", fields: Fields = {}): Fields {
  if (Array.isArray(document))
    for (const [index, value] of document.entries()) fieldsOf(value, `${path}[${index}]`, fields);
  else if (isObject(document)) {
    // In these maps, the presence of a key matters even if its value is empty.
    const isSet =
      /(Labels|Volumes|ExposedPorts|PortBindings|Tmpfs|Networks|Options)$/.test(path) &&
      !/(Bind|Volume|Tmpfs|Image)Options$/.test(path);
    for (const [key, value] of Object.entries(document)) {
      const below = path === "" ? key : `${path}.${key}`;
      if (isSet) fields[below] = "set";
      fieldsOf(value, below, fields);
    }
  } else if (document) fields[path] = JSON.stringify(document);
  return fields;
}

/**
 * Fields that the comparison ignores, because every restart changes them or because they describe the engine. A field
 * that holds a user's choice may be listed here only if another field shows the same choice.
 */
const volatile: readonly RegExp[] = [
  /^container \S*: (Id|Created|Image|RestartCount|GraphDriver\..*)$/,
  /^container \S*: State\.(?!Running$|Paused$)/,
  // Compose's record of the images' IDs, which is translated with them.
  /^container \S*: Config\.Labels\.com\.docker\.compose\.image(-volume-digest)?$/,
  // The client's terminal, and two settings for Windows.
  /^container \S*: (HostConfig\.(ConsoleSize.*|Isolation)|Config\.ArgsEscaped)$/,
  // The lasting effects of a mount's mode are compared through `RW` and `Propagation`.
  /^container \S*: Mounts\..*\.Mode$/,
  /^network .*: (Id|Created|CheckDuplicate)$/,
  // Of the default bridge, only the daemon's settings are compared. The engines show its other fields differently.
  /^network bridge: (?!EnableIPv6$|Options\..*\.(enable_icc|enable_ip_masquerade|host_binding_ipv4|mtu)$)/,
  /^volume .*: (CreatedAt|Status\..*)$/,
  // Earlier versions of a stack's secrets and configs are renamed.
  /^service .*: Spec\.TaskTemplate\.ContainerSpec\.(Secrets|Configs)\[\d+\]\.(Secret|Config)Name$/,
];

/**
 * Fields that are compared only if both sides have them. Docker shows a gateway only if the user has chosen it, Skein's
 * files have no default paths, and an image may have lost its name.
 */
const mayBeUnset = /^(IPAM\.Config\[\d+\]\.Gateway|HostConfig\.(Masked|Readonly)Paths|Config\.Image)$/;

export interface HostObjects {
  readonly containers: readonly InspectedContainer[];
  readonly networks: readonly InspectedNetwork[];
  readonly volumes: readonly InspectedVolume[];
}

/**
 * Normalizes a container's document, so that equivalent containers compare equal however they were requested. `roots`
 * are the data roots of both engines.
 */
function essenceOf(container: InspectedContainer, { containers, networks }: HostObjects, roots: readonly string[]) {
  const { Config, HostConfig: host, Id, Mounts, NetworkSettings } = container;
  const named = (ref: string) =>
    inspectedName(containers.find((candidate) => candidate.Id.startsWith(ref)) ?? { Name: ref });
  const shared = (mode: string) => mode.replace(/(?<=^container:).+/, named);
  const rootOf = (path: string) => roots.find((root) => isInSharedDirectory(path, root));
  const binds = Mounts.filter(({ Type }) => Type === "bind");
  // When Skein redirects a bind mount of Docker's directories, it adds a second mount at its own path. Ignore that one.
  const isAdded = ({ Source, Destination }: (typeof Mounts)[number]) =>
    Source === Destination &&
    rootOf(Source) !== undefined &&
    binds.some((bind) => bind.Source === Source && bind.Destination !== Source);
  const requested = (target: string) =>
    host.Mounts.find(({ Target }) => Target === target)?.Source ??
    host.Binds.find((bind) => bind.split(":")[1] === target)?.split(":")[0];
  const mounts = Mounts.filter((mount) => mount.Type !== "tmpfs" && !isAdded(mount)).map((mount) => {
    const source = mount.Type === "bind" ? join(requested(mount.Destination) ?? mount.Source, ".") : "";
    // Docker defaults to rslave for a path that contains its data root or lies inside it.
    const isAtRoot = roots.some((root) => isWithin(root, mount.Source) || isWithin(mount.Source, root));
    const isDefault = mount.Propagation === "rprivate" || (isAtRoot && mount.Propagation === "rslave");
    const Propagation = isDefault ? "" : mount.Propagation;
    return [mount.Destination, { ...mount, Source: source.slice(rootOf(source)?.length ?? 0), Propagation }];
  });
  const endpoints = Object.entries(NetworkSettings.Networks).map(([name, { FixedMacAddress, ...settings }]) => [
    name,
    {
      ...settings,
      // Only fixed addresses must stay, and a running container must really have them.
      IPAddress: settings.IPAMConfig?.IPv4Address && (settings.IPAddress || settings.IPAMConfig.IPv4Address),
      MacAddress: FixedMacAddress && (settings.MacAddress || FixedMacAddress).toLowerCase(),
      // Docker before release 25 lists the short id and the host name as aliases.
      Aliases: settings.Aliases.filter((alias) => alias !== Id.slice(0, 12) && alias !== Config.Hostname).sort(),
    },
  ]);
  const mode = networks.find((network) => network.Id.startsWith(host.NetworkMode))?.Name ?? shared(host.NetworkMode);
  const isHostNamed = mode.startsWith("container:") || host.UTSMode === "host";
  return {
    ...container,
    Config: {
      ...Config,
      Env: Config.Env.toSorted(),
      Image: /^(sha256:)?[0-9a-f]{12,64}$/.test(Config.Image) ? "" : Config.Image,
      // The MAC address is compared on the primary endpoint.
      MacAddress: "",
      StopTimeout: Config.StopTimeout?.toString(),
      ...(isHostNamed && { Hostname: "", Domainname: "" }),
    },
    HostConfig: {
      ...host,
      // These requests are compared through their result, the container's top-level `Mounts`.
      Binds: [],
      VolumesFrom: [],
      Mounts: host.Mounts.map((mount) => ({ ...mount, Source: "" })),
      NetworkMode: mode.replace(/^default$/, "bridge"),
      PidMode: shared(host.PidMode),
      IpcMode: shared(host.IpcMode),
      // Docker shows no link to a container that has been removed.
      Links: host.Links.map((link) => link.replace(/^\/|(?<=:).*\//g, ""))
        .filter((link) => containers.some((target) => link.startsWith(`${inspectedName(target)}:`)))
        .sort(),
      RestartPolicy: { ...host.RestartPolicy, Name: host.RestartPolicy.Name || "no" },
      // -1 and 0 both mean that there is no limit.
      PidsLimit: Math.max(0, host.PidsLimit ?? 0),
      Runtime: isStandardRuntime(host.Runtime) ? "" : host.Runtime,
      // Docker adds label=disable to a container that is privileged or shares the host's PID namespace. The option has
      // no effect, because SELinux is not in use.
      SecurityOpt: host.SecurityOpt.filter((option) => option !== "label=disable"),
      // In these fields, 0, false and an empty list differ from unset. As strings, they survive `fieldsOf`.
      MemorySwappiness: host.MemorySwappiness === -1 ? "" : host.MemorySwappiness?.toString(),
      Init: host.Init?.toString(),
      Umask: host.Umask?.toString(8),
      MaskedPaths: host.MaskedPaths && (host.MaskedPaths.join() || "none"),
      ReadonlyPaths: host.ReadonlyPaths && (host.ReadonlyPaths.join() || "none"),
    },
    Mounts: Object.fromEntries(mounts),
    NetworkSettings: { Networks: Object.fromEntries(endpoints) },
  };
}

export const hostSnapshot = (objects: HostObjects, roots: readonly string[]): Snapshot =>
  Object.fromEntries([
    ...objects.containers.map((container) => [
      `container ${inspectedName(container)}`,
      fieldsOf(essenceOf(container, objects, roots)),
    ]),
    ...objects.networks.map((network) => [
      `network ${network.Name}`,
      fieldsOf({ ...network, EnableIPv4: String(!lacksIpv4(network)) }),
    ]),
    ...objects.volumes.map((volume) => [`volume ${volume.Name}`, fieldsOf(volume)]),
  ]);

const imageDocument = struct({
  Os: str,
  Architecture: str,
  Config: struct({
    User: str,
    Env: anything,
    Cmd: anything,
    Entrypoint: anything,
    WorkingDir: str,
    Volumes: anything,
    Labels: anything,
  }),
});
const swarmObject = struct({ ID: str, Spec: anything });
const specName = struct({ Name: str });
const HASH = "hash:";

/**
 * Takes a snapshot of the tagged images, the volume plugins and, on a manager, the swarm's objects. The values are
 * hashed, because the journal must not hold a locked swarm's data.
 */
export async function fingerprintsOf(client: EngineClient, isManager: boolean): Promise<Snapshot> {
  const documents: [string, unknown][] = [];
  for (const { Id, RepoTags } of await listImages(client)) {
    const image = RepoTags.length > 0 ? await client.find(`/images/${Id}/json`, imageDocument) : undefined;
    for (const tag of image ? RepoTags : []) documents.push([`image ${tag}`, image]);
  }
  for (const { Name, Enabled, Config, Settings } of await client.get("/plugins", list(pluginDocument))) {
    if (rejection(() => checkPluginConfig(Config)) === undefined)
      documents.push([`plugin ${Name}`, { Enabled, Settings }]);
  }
  for (const kind of isManager ? ["service", "secret", "config", "node"] : []) {
    for (const object of await client.get(`/${kind}s`, list(swarmObject)))
      documents.push([`${kind} ${specName(object.Spec, "").Name || object.ID}`, object]);
  }
  const hashed = (value: string) => HASH + createHash("sha256").update(value).digest("base64url").slice(0, 12);
  const hashedFields = (document: unknown) =>
    Object.entries(fieldsOf(document)).map(([path, value]) => [path, hashed(value)]);
  return Object.fromEntries(documents.map(([name, document]) => [name, Object.fromEntries(hashedFields(document))]));
}

/** Returns one line per difference. New objects are ignored, because tasks create volumes, networks and images. */
export function snapshotDifferences(before: Snapshot, after: Snapshot): string[] {
  return Object.entries(before).flatMap(([object, old]) => {
    const now = after[object];
    if (!now) return `${object} is missing`;
    // Docker shows nothing of an image that lacks the archive of a layer.
    if (object.startsWith("image ") && !(old.Os && now.Os)) return [];
    return Object.keys({ ...old, ...now })
      .filter((path) => old[path] !== now[path] && !volatile.some((pattern) => pattern.test(`${object}: ${path}`)))
      .filter((path) => !mayBeUnset.test(path) || (path in old && path in now))
      .map((path) => {
        const was = old[path] ?? "unset";
        const is = now[path] ?? "unset";
        const isHidden = was.startsWith(HASH) || is.startsWith(HASH) || path.startsWith("Config.Env");
        return isHidden ? `${object}: ${path} has changed` : `${object}: ${path} was ${was}, and is ${is}`;
      });
  });
}
