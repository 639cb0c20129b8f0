/** Converts a container record into the runtime's container spec. Pure. */
import type { ContainerSpec, Mount, Resources, RootfsSpec, TerminalSize } from "../../../runtime/types.ts";
import { type ContainerDefaults, ulimitsWithDefaults } from "../../defaults.ts";
import { processEnv } from "./merge-config.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { terminalSizeOf } from "../io/terminal.ts";
import { securityOptions } from "./validate.ts";

export type HostNames = Pick<ContainerRecord["config"], "Hostname" | "Domainname">;

/** The inputs of the spec that are resolved for each run. */
export interface RunPaths {
  /** Defaults to the container's own host and domain name. */
  readonly names?: HostNames;
  /** Undefined: the host's network namespace. */
  readonly netnsPath: string | undefined;
  readonly etc: ContainerSpec["etc"];
  readonly extraMounts: readonly Mount[];
  /** The process behind "container:<id>" of --pid and --ipc. */
  pidOf(ref: string): number;
  /** The container behind "container:<id>" of --ipc. */
  ipcOf(ref: string): { containerPid: number; containerId: string };
  /** The host path from which a volume subpath or an image can be mounted. */
  partOf(mount: MountPoint): string;
  /** Variables that links add. */
  readonly linkEnv?: readonly string[];
  readonly defaults: ContainerDefaults;
  readonly cdiEdits?: ContainerSpec["cdiEdits"];
  /** The size of the last terminal resize. */
  readonly size?: TerminalSize | undefined;
}

export function resourcesOf(host: ContainerRecord["hostConfig"]): Resources {
  return {
    ...(host.Memory > 0 && { memory: host.Memory }),
    ...(host.MemorySwap !== 0 && { memorySwap: host.MemorySwap }),
    // Docker's default: as much swap as memory.
    ...(host.Memory > 0 && host.MemorySwap === 0 && { memorySwap: host.Memory * 2 }),
    ...(host.MemoryReservation > 0 && { memoryReservation: host.MemoryReservation }),
    ...(host.NanoCpus > 0 && { nanoCpus: host.NanoCpus }),
    ...(host.CpuShares > 0 && { cpuShares: host.CpuShares }),
    ...(host.CpuQuota !== 0 && host.NanoCpus <= 0 && { cpuQuota: host.CpuQuota }),
    ...(host.CpuPeriod > 0 && { cpuPeriod: host.CpuPeriod }),
    ...(host.CpusetCpus && { cpusetCpus: host.CpusetCpus }),
    ...(host.CpusetMems && { cpusetMems: host.CpusetMems }),
    ...(host.PidsLimit !== undefined && host.PidsLimit !== 0 && { pidsLimit: host.PidsLimit }),
    ...(host.BlkioWeight > 0 && { blkioWeight: host.BlkioWeight }),
    ...(host.BlkioWeightDevice.length > 0 && {
      blkioWeightDevices: host.BlkioWeightDevice.map(({ Path, Weight }) => ({ path: Path, value: Weight })),
    }),
    throttle: {
      readBps: host.BlkioDeviceReadBps.map(rateOf),
      writeBps: host.BlkioDeviceWriteBps.map(rateOf),
      readIops: host.BlkioDeviceReadIOps.map(rateOf),
      writeIops: host.BlkioDeviceWriteIOps.map(rateOf),
    },
    ...(host.OomKillDisable && { oomKillDisable: true }),
    ...(host.MemorySwappiness !== undefined &&
      host.MemorySwappiness !== -1 && { memorySwappiness: host.MemorySwappiness }),
    ...(host.CpuRealtimePeriod > 0 && { cpuRealtimePeriod: host.CpuRealtimePeriod }),
    ...(host.CpuRealtimeRuntime > 0 && { cpuRealtimeRuntime: host.CpuRealtimeRuntime }),
  };
}

export const devicesOf = ({ Devices }: ContainerRecord["hostConfig"]): NonNullable<ContainerSpec["devices"]> =>
  Devices.map((device) => ({
    pathOnHost: device.PathOnHost,
    pathInContainer: device.PathInContainer || device.PathOnHost,
    permissions: device.CgroupPermissions || "rwm",
  }));

const rateOf = ({ Path, Rate }: { Path: string; Rate: number }) => ({ path: Path, value: Rate });

function mountOf(mount: MountPoint, place: RunPaths): Mount {
  const whole = mount.subpath === "" && mount.type !== "image";
  return {
    type: mount.type === "image" ? "bind" : mount.type,
    source: whole ? mount.source : place.partOf(mount),
    target: mount.target,
    readonly: !mount.rw,
    ...(!mount.rw && mount.below !== "writable" && { readonlyBelow: mount.below === "readonly" ? "always" : "tried" }),
    options: [...mount.options, ...(mount.propagation && mount.propagation !== "rprivate" ? [mount.propagation] : [])],
  };
}

/** The container that a mode like "container:<id>" names. */
export const joined = (mode: string): string | undefined =>
  mode.startsWith("container:") ? mode.slice("container:".length) : undefined;

function pidMode(mode: string, place: RunPaths): ContainerSpec["pidMode"] {
  const other = joined(mode);
  if (other !== undefined) return { containerPid: place.pidOf(other) };
  return mode === "host" ? "host" : "private";
}

function ipcMode(mode: string, place: RunPaths): ContainerSpec["ipcMode"] {
  const other = joined(mode);
  if (other !== undefined) return place.ipcOf(other);
  return mode === "host" || mode === "none" || mode === "shareable" ? mode : "private";
}

/** The part of the spec that the runtime needs to create the root file system. */
export const rootfsSpec = ({
  id,
  imageId,
  mounts,
}: Pick<ContainerRecord, "id" | "imageId" | "mounts">): RootfsSpec => ({
  id,
  imageId,
  mountedImages: [...new Set(mounts.flatMap(({ image }) => image || []))],
});

export function runtimeSpec(
  record: Pick<ContainerRecord, "id" | "imageId" | "path" | "args" | "config" | "hostConfig" | "mounts">,
  place: RunPaths,
): ContainerSpec {
  const { config, hostConfig: host } = record;
  const { defaults, names = config } = place;
  const security = securityOptions([
    ...(host.Privileged ? [] : [`seccomp=${defaults.seccomp}`]),
    `no-new-privileges=${defaults.noNewPrivileges}`,
    ...host.SecurityOpt,
  ]);
  return {
    ...rootfsSpec(record),
    ...(host.Runtime && { ociRuntime: host.Runtime }),
    hostname: names.Hostname,
    ...(names.Domainname && { domainname: names.Domainname }),
    args: [record.path, ...record.args],
    // As Docker: links come after the configured variables, which the process may override.
    env: [...processEnv(config, names.Hostname), ...(place.linkEnv ?? [])],
    cwd: config.WorkingDir || "/",
    user: config.User,
    groups: host.GroupAdd,
    ...(host.Umask !== undefined && { umask: host.Umask }),
    tty: config.Tty,
    size: place.size ?? terminalSizeOf(host.ConsoleSize),
    openStdin: config.OpenStdin,
    labels: config.Labels,
    ...(place.netnsPath !== undefined && { netnsPath: place.netnsPath }),
    ...(place.etc && { etc: place.etc }),
    mounts: [...record.mounts.map((mount) => mountOf(mount, place)), ...place.extraMounts],
    readonlyRootfs: host.ReadonlyRootfs,
    privileged: host.Privileged,
    capAdd: host.CapAdd,
    capDrop: host.CapDrop,
    noNewPrivileges: security.noNewPrivileges,
    seccompUnconfined: security.seccompUnconfined,
    ...(security.seccompProfile !== undefined && { seccompProfile: security.seccompProfile }),
    writableCgroups: security.writableCgroups,
    ...(security.apparmorProfile !== undefined && { apparmorProfile: security.apparmorProfile }),
    ...(host.MaskedPaths && { maskedPaths: host.MaskedPaths }),
    ...(host.ReadonlyPaths && { readonlyPaths: host.ReadonlyPaths }),
    ...((host.CgroupnsMode === "private" || host.CgroupnsMode === "host") && { cgroupnsMode: host.CgroupnsMode }),
    annotations: host.Annotations,
    sysctls: host.Sysctls,
    ulimits: ulimitsWithDefaults(host.Ulimits, defaults).map(({ Name, Soft, Hard }) => ({
      name: Name,
      soft: Soft,
      hard: Hard,
    })),
    devices: devicesOf(host),
    ...(place.cdiEdits && { cdiEdits: place.cdiEdits }),
    deviceCgroupRules: host.DeviceCgroupRules,
    resources: resourcesOf(host),
    pidMode: pidMode(host.PidMode, place),
    ipcMode: ipcMode(host.IpcMode, place),
    utsMode: host.UTSMode === "host" ? "host" : "private",
    ...(host.ShmSize > 0 && { shmSize: host.ShmSize }),
    oomScoreAdj: host.OomScoreAdj,
    hasInitFiles: true,
    init: host.Init ?? defaults.init,
    ...(host.CgroupParent && { cgroupParent: host.CgroupParent }),
  };
}
