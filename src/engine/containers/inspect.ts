/** Builds the response of `docker inspect` for a container. */
import { cgroupVersion } from "../../kernel/process/cgroup.ts";
import type { Endpoint, NetworkSpec } from "../../network/types.ts";
import { profileOf } from "../../runtime/apparmor.ts";
import { maskedPaths, readonlyPaths } from "../../runtime/spec/masked.ts";
import type { Image } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import { ulimitsWithDefaults } from "../defaults.ts";
import type { Json } from "../types.ts";
import type { Container } from "../store/container.ts";
import { endpointOf } from "./network/endpoint.ts";
import { etcFiles } from "./network/etc-files.ts";
import { parseLink } from "./network/links.ts";
import { ownerIfAny } from "./network/network-owner.ts";
import { dnsNames, mainMac } from "./network/networking.ts";
import { exposedPorts, showsPorts, portBindings, portMap } from "./network/ports.ts";
import type { ContainerRecord, MountPoint, NetworkUse } from "../store/container-record.ts";
import { securityOptions } from "./config/validate.ts";

function stateDocument(container: Container): Json {
  const { state } = container.record;
  // Docker never reports "exited" during `docker restart`, and Compose depends on that: it inspects a container that
  // dies, and stops following it unless it is running or restarting.
  const status = state.status === "exited" && container.restarts > 0 ? "restarting" : state.status;
  return {
    Status: status,
    Running: container.up || status === "restarting",
    Paused: state.status === "paused",
    Restarting: status === "restarting",
    OOMKilled: state.oomKilled,
    Dead: state.status === "dead",
    Pid: state.pid,
    ExitCode: state.exitCode,
    Error: state.error,
    StartedAt: state.startedAt,
    FinishedAt: state.finishedAt,
    ...(container.health && { Health: container.health.document() }),
  };
}

export function mountDocument(mount: MountPoint): Json {
  return {
    Type: mount.type,
    ...(mount.name && { Name: mount.name }),
    Source: mount.source,
    Destination: mount.target,
    ...(mount.type === "volume" && { Driver: mount.driver ?? "local" }),
    Mode: mount.mode,
    RW: mount.rw,
    Propagation: mount.propagation,
  };
}

const split = (cidr: string): { address: string; prefix: number } => {
  const [address = "", prefix = "0"] = cidr.split("/");
  return { address, prefix: Number(prefix) };
};

/** The addresses that the managers assigned to a task. Docker shows them as the container's requested addresses. */
function assignedAddresses({ task }: ContainerRecord, network: string) {
  const request = task?.attachments.find(({ networkName }) => networkName === network)?.request;
  return request && { IPv4Address: split(request.ipv4).address, IPv6Address: split(request.ipv6).address };
}

/** Finds a network by full id or full name. */
type NetworkFinder = (ref: string) => NetworkSpec | undefined;

/** `live` is the endpoint's current addressing, if the container is running. */
export function endpointDocument(
  networks: NetworkFinder,
  container: Container,
  key: string,
  use: NetworkUse,
  live: Partial<Endpoint> = {},
): Json {
  const { settings } = use;
  const network = networks(use.networkId) ?? networks(key);
  const v4 = split(live.ipv4 ?? "");
  const v6 = split(live.ipv6 ?? "");
  const ipam = assignedAddresses(container.record, key) ?? settings.IPAMConfig;
  const names = network ? dnsNames(container, network, use) : [];
  return {
    IPAMConfig: ipam
      ? {
          ...(ipam.IPv4Address && { IPv4Address: ipam.IPv4Address }),
          ...(ipam.IPv6Address && { IPv6Address: ipam.IPv6Address }),
        }
      : null,
    Links: orNull(settings.Links),
    Aliases: settings.Aliases.length ? settings.Aliases : null,
    MacAddress: live.mac ?? (settings.MacAddress || (network ? mainMac(container, network) : "")),
    DriverOpts: Object.keys(settings.DriverOpts).length ? settings.DriverOpts : null,
    GwPriority: settings.GwPriority,
    NetworkID: network?.id ?? use.networkId,
    EndpointID: live.id ?? "",
    Gateway: live.gateway ?? "",
    IPAddress: v4.address,
    IPPrefixLen: v4.prefix,
    IPv6Gateway: live.gateway6 ?? "",
    GlobalIPv6Address: v6.address,
    GlobalIPv6PrefixLen: v6.prefix,
    DNSNames: names.length ? [...new Set([container.name, ...names])] : null,
  };
}

function networkSettings(ctx: EngineContext, container: Container): Json {
  const { record } = container;
  const networks = Object.entries(record.networks);
  const main = record.networks.bridge && endpointOf(ctx, container, record.networks.bridge);
  const sandbox = container.up ? ctx.network.sandbox(container.id) : undefined;
  const exposed = new Set([
    ...exposedPorts(record.config),
    ...(container.up
      ? portBindings(record.config, record.hostConfig).map((b) => `${b.containerPort}/${b.protocol}`)
      : []),
  ]);
  const v4 = split(main?.ipv4 ?? "");
  const v6 = split(main?.ipv6 ?? "");
  const find = ctx.networks.finder();
  return {
    Bridge: "",
    SandboxID: sandbox?.id ?? "",
    SandboxKey: sandbox?.path ?? "",
    Ports: showsPorts(container) ? portMap([...exposed], ctx.network.publishedPorts(container.id)) : {},
    HairpinMode: false,
    LinkLocalIPv6Address: "",
    LinkLocalIPv6PrefixLen: 0,
    SecondaryIPAddresses: null,
    SecondaryIPv6Addresses: null,
    EndpointID: main?.id ?? "",
    Gateway: main?.gateway ?? "",
    GlobalIPv6Address: v6.address,
    GlobalIPv6PrefixLen: v6.prefix,
    IPAddress: v4.address,
    IPPrefixLen: v4.prefix,
    IPv6Gateway: main?.gateway6 ?? "",
    MacAddress: main?.mac ?? "",
    Networks: Object.fromEntries(
      networks.map(([key, use]) => [key, endpointDocument(find, container, key, use, endpointOf(ctx, container, use))]),
    ),
  };
}

export async function inspectContainer(ctx: EngineContext, container: Container, size: boolean): Promise<Json> {
  const { record } = container;
  const etc = etcFiles(ctx, ownerIfAny(ctx, container) ?? container);
  const bound = (path: string) => record.mounts.find(({ type, target }) => type === "bind" && target === path)?.source;
  const { apparmorProfile } = securityOptions(record.hostConfig.SecurityOpt);
  const layers = size ? await sizes(ctx, record, await ctx.runtime.images.finder()) : {};
  return {
    Id: record.id,
    Created: record.created,
    Path: record.path,
    Args: record.args,
    State: stateDocument(container),
    Image: record.imageId,
    ResolvConfPath: bound("/etc/resolv.conf") ?? etc.resolvConf,
    HostnamePath: bound("/etc/hostname") ?? etc.hostname,
    HostsPath: bound("/etc/hosts") ?? etc.hosts,
    LogPath: container.log.isEnabled ? container.log.path : "",
    Name: `/${record.name}`,
    RestartCount: record.restartCount,
    Driver: "overlay2",
    Platform: "linux",
    MountLabel: "",
    ProcessLabel: "",
    AppArmorProfile: profileOf({ apparmorProfile, privileged: record.hostConfig.Privileged }, ctx.runtime.appArmor),
    ExecIDs: execIds(container),
    HostConfig: hostConfigDocument(ctx, record),
    GraphDriver: { Data: null, Name: "overlay2" },
    ...layers,
    Mounts: record.mounts.filter((mount) => mount.type !== "tmpfs" || mount.fromMounts).map(mountDocument),
    Config: { ...configDocument(record), ...configuredMac(record) },
    NetworkSettings: networkSettings(ctx, container),
  };
}

function execIds(container: Container): string[] | null {
  const ids = [...container.execs.values()].filter((exec) => exec.state === "running").map((exec) => exec.id);
  return ids.length ? ids : null;
}

export async function sizes(
  ctx: EngineContext,
  record: ContainerRecord,
  images: (id: string) => Image | undefined,
): Promise<{ SizeRw: number; SizeRootFs: number }> {
  const own = await ctx.runtime.writableSize(record.id).catch(() => 0);
  return { SizeRw: own, SizeRootFs: own + (images(record.imageId)?.size ?? 0) };
}

/** Older clients look for the primary network's MAC address in `Config`. */
function configuredMac({ config, hostConfig, networks }: ContainerRecord): Json {
  const MacAddress = config.MacAddress || networks[hostConfig.NetworkMode]?.settings?.MacAddress;
  return MacAddress ? { MacAddress } : {};
}

function configDocument({ config }: ContainerRecord): Json {
  const {
    ArgsEscaped,
    MacAddress: _,
    NetworkDisabled,
    Healthcheck,
    Shell,
    StopTimeout,
    StopSignal,
    ExposedPorts,
    ...rest
  } = config;
  return {
    ...rest,
    Cmd: config.Cmd ?? null,
    Entrypoint: config.Entrypoint ?? null,
    Volumes: Object.keys(config.Volumes).length ? config.Volumes : null,
    OnBuild: config.OnBuild ?? null,
    ...(Object.keys(ExposedPorts).length && { ExposedPorts }),
    ...(Healthcheck && {
      Healthcheck: withoutEmpty(Healthcheck, ["Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"]),
    }),
    ...(Shell && { Shell }),
    ...(StopTimeout !== undefined && { StopTimeout }),
    ...(StopSignal && { StopSignal }),
    ...(ArgsEscaped && { ArgsEscaped }),
    ...(NetworkDisabled && { NetworkDisabled }),
  };
}

/** Drops these fields if they are zero, like `omitempty` in Docker's encoding. */
export function withoutEmpty(document: Json, fields: readonly string[]): Json {
  return Object.fromEntries(Object.entries(document).filter(([name, value]) => !fields.includes(name) || value));
}

const orNull = <T>(list: readonly T[]): readonly T[] | null => (list.length ? list : null);

function hostConfigDocument({ defaults, registry }: EngineContext, record: ContainerRecord): Json {
  const { hostConfig: host } = record;
  const { Mounts, Tmpfs, StorageOpt, Sysctls, Annotations, Init, ...rest } = host;
  return {
    ...rest,
    Binds: orNull(host.Binds),
    VolumesFrom: orNull(host.VolumesFrom),
    CapAdd: orNull(host.CapAdd),
    CapDrop: orNull(host.CapDrop),
    ExtraHosts: orNull(host.ExtraHosts),
    GroupAdd: orNull(host.GroupAdd),
    Links: orNull(
      host.Links.map(parseLink).map(({ ref, alias }) => `/${registry.byId(ref)?.name ?? ref}:/${record.name}/${alias}`),
    ),
    SecurityOpt: orNull(host.SecurityOpt),
    Isolation: record.task ? "default" : host.Isolation,
    ConsoleSize: host.ConsoleSize ?? [0, 0],
    BlkioDeviceReadBps: orNull(host.BlkioDeviceReadBps),
    BlkioDeviceWriteBps: orNull(host.BlkioDeviceWriteBps),
    BlkioDeviceReadIOps: orNull(host.BlkioDeviceReadIOps),
    BlkioDeviceWriteIOps: orNull(host.BlkioDeviceWriteIOps),
    DeviceCgroupRules: orNull(host.DeviceCgroupRules),
    DeviceRequests: orNull(host.DeviceRequests),
    MemorySwappiness: host.MemorySwappiness === -1 ? null : (host.MemorySwappiness ?? null),
    OomKillDisable: host.OomKillDisable ?? (cgroupVersion() === "1" ? false : null),
    // An update stores a removed limit as -1.
    PidsLimit: host.PidsLimit ? Math.max(0, host.PidsLimit) : null,
    Ulimits: orNull(ulimitsWithDefaults(host.Ulimits, defaults)),
    MaskedPaths: host.Privileged ? null : (host.MaskedPaths ?? maskedPaths),
    ReadonlyPaths: host.Privileged ? null : (host.ReadonlyPaths ?? readonlyPaths),
    ...(Mounts.length && {
      Mounts: Mounts.map((mount) => withoutEmpty(mount, ["Source", "ReadOnly", "Consistency"])),
    }),
    ...(Object.keys(Tmpfs).length && { Tmpfs }),
    ...(Object.keys(StorageOpt).length && { StorageOpt }),
    ...(Object.keys(Sysctls).length && { Sysctls }),
    ...(Object.keys(Annotations).length && { Annotations }),
    ...(Init !== undefined && { Init }),
  };
}
