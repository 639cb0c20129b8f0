/** `docker info`, `version` and `system df`. */
import { readdirSync, statfsSync } from "node:fs";
import { arch, availableParallelism, release, totalmem } from "node:os";
import { inParallel } from "../../base/async.ts";
import { osRelease } from "../../base/distribution.ts";
import { invalid } from "../../base/errors.ts";
import { cgroupVersion } from "../../kernel/process/cgroup.ts";
import { layerSize } from "../../runtime/layer-size.ts";
import { defaultOciRuntime } from "../../runtime/oci.ts";
import { masked, type ProxySettings } from "../../base/http/proxy.ts";
import type { RegistryRules } from "../../runtime/registry/registry-config.ts";
import type { Image } from "../../runtime/types.ts";
import { writeContainers } from "../containers/list.ts";
import { usersOfVolumes } from "../store/containers.ts";
import { scanCdi } from "../../runtime/cdi/registry.ts";
import type { EngineContext } from "../context.ts";
import { genericResourcesDocument, type HostResource } from "../generic-resources.ts";
import { sharedSizes } from "../images/history.ts";
import { listed } from "../images/images.ts";
import { containersByImage } from "../images/manifests.ts";
import { logDrivers } from "../logs/drivers.ts";
import { rfc3339Nano } from "../time.ts";
import type { Filters, Json, System } from "../types.ts";
import { COMMIT, VERSION } from "../version.ts";
import { volumeDocument } from "../volumes/volumes.ts";
import { hasController } from "../containers/config/limits.ts";

/** The range of Docker API versions that `src/api` serves. */
export interface ApiRange {
  readonly max: string;
  readonly min: string;
  /** The release of Docker Engine that has this API. */
  readonly release: string;
}

export interface SystemOptions {
  readonly api: ApiRange;
  readonly labels: readonly string[];
  readonly genericResources: readonly HostResource[];
  readonly registries: RegistryRules;
  readonly proxies: () => ProxySettings;
  readonly isDebug: () => boolean;
}

const goArch = (): string => ({ x64: "amd64", arm64: "arm64" })[arch() as string] ?? arch();
const unameArch = (): string => ({ x64: "x86_64", arm64: "aarch64" })[arch() as string] ?? arch();

const none: Filters = new Map();
const used = ["container", "image", "volume", "build-cache"];
/** Number of volumes measured concurrently. More would starve other disk I/O. */
const SIZE_CONCURRENCY = 4;
const isCidr = (text: string): boolean => text.includes("/");

const profileName = (seccomp: string): string => (["builtin", "unconfined"].includes(seccomp) ? seccomp : "custom");

export function createSystem(ctx: EngineContext, options: SystemOptions): System {
  const count = (status: string) => ctx.registry.all().filter((c) => c.record.state.status === status).length;
  return {
    async version() {
      const runtime = await ctx.runtime.version();
      const common = {
        ApiVersion: options.api.max,
        MinAPIVersion: options.api.min,
        GitCommit: COMMIT,
        Os: "linux",
        Arch: goArch(),
        KernelVersion: release(),
      };
      return {
        Platform: { Name: `Skein ${VERSION}` },
        Version: options.api.release,
        ...common,
        GoVersion: `node ${process.versions.node}`,
        BuildTime: "",
        Components: [
          {
            Name: "Engine",
            Version: options.api.release,
            Details: { ...common, GoVersion: `node ${process.versions.node}`, Experimental: "false", BuildTime: "" },
          },
          { Name: "Skein", Version: VERSION, Details: { GitCommit: common.GitCommit } },
          { Name: "containerd", Version: runtime.containerd, Details: { GitCommit: runtime.containerdCommit } },
          { Name: runtime.runtime, Version: runtime.runtimeVersion, Details: { GitCommit: runtime.runtimeCommit } },
        ],
      };
    },

    async info() {
      const [runtime, stored] = await Promise.all([ctx.runtime.version(), ctx.runtime.images.list()]);
      const running = count("running");
      const paused = count("paused");
      const total = ctx.registry.all().length;
      const cdi = await scanCdi(ctx.defaults.cdiSpecDirs);
      return {
        ID: ctx.id,
        Containers: total,
        ContainersRunning: running,
        ContainersPaused: paused,
        ContainersStopped: total - running - paused,
        Images: stored.length,
        Driver: "overlay2",
        DriverStatus: [
          ["Backing Filesystem", fileSystemOf(ctx.paths.root)],
          ["Snapshotter", "containerd overlayfs"],
        ],
        Plugins: {
          Volume: ["local", ...ctx.plugins.drivers.names()],
          Network: ctx.network.drivers(),
          Authorization: null,
          Log: logDrivers,
        },
        MemoryLimit: hasController("memory"),
        SwapLimit: hasController("memory"),
        CpuCfsPeriod: hasController("cpu"),
        CpuCfsQuota: hasController("cpu"),
        CPUShares: hasController("cpu"),
        CPUSet: hasController("cpuset"),
        PidsLimit: hasController("pids"),
        IPv4Forwarding: true,
        Debug: options.isDebug(),
        NFd: readdirSync("/proc/self/fd").length,
        OomKillDisable: cgroupVersion() === "1",
        // Skein has none, but existing clients read the field.
        NGoroutines: 0,
        SystemTime: rfc3339Nano(ctx.clock.now()),
        LoggingDriver: ctx.defaults.log.Type,
        CgroupDriver: ctx.runtime.cgroupDriver,
        CgroupVersion: cgroupVersion(),
        NEventsListener: ctx.events.watchers(),
        KernelVersion: release(),
        OperatingSystem: osRelease("PRETTY_NAME") || "Linux",
        OSVersion: osRelease("VERSION_ID"),
        OSType: "linux",
        Architecture: unameArch(),
        IndexServerAddress: "https://index.docker.io/v1/",
        RegistryConfig: {
          AllowNondistributableArtifactsCIDRs: [],
          AllowNondistributableArtifactsHostnames: [],
          InsecureRegistryCIDRs: [...options.registries.insecure.filter(isCidr), "127.0.0.0/8", "::1/128"],
          IndexConfigs: {
            "docker.io": { Name: "docker.io", Mirrors: options.registries.mirrors, Secure: true, Official: true },
            ...Object.fromEntries(
              options.registries.insecure
                .filter((entry) => !isCidr(entry))
                .map((Name) => [Name, { Name, Mirrors: [], Secure: false, Official: false }]),
            ),
          },
          Mirrors: options.registries.mirrors,
        },
        NCPU: availableParallelism(),
        MemTotal: totalmem(),
        GenericResources: genericResourcesDocument(options.genericResources),
        DockerRootDir: ctx.paths.root,
        HttpProxy: masked(options.proxies().http),
        HttpsProxy: masked(options.proxies().https),
        NoProxy: options.proxies().none,
        Name: ctx.hostname,
        Labels: options.labels,
        ExperimentalBuild: false,
        ServerVersion: options.api.release,
        Runtimes: Object.fromEntries(ctx.runtime.ociRuntimes.map(({ name, path }) => [name, { path }])),
        DefaultRuntime: defaultOciRuntime(ctx.runtime.ociRuntimes)?.name ?? "",
        LiveRestoreEnabled: true,
        FirewallBackend: { Driver: "nftables" },
        Isolation: "",
        InitBinary: "docker-init",
        ContainerdCommit: { ID: runtime.containerdCommit, Expected: runtime.containerdCommit },
        RuncCommit: { ID: runtime.runtimeCommit, Expected: runtime.runtimeCommit },
        InitCommit: { ID: "", Expected: "" },
        SecurityOptions: [
          ...(ctx.runtime.appArmor.profile ? ["name=apparmor"] : []),
          `name=seccomp,profile=${profileName(ctx.defaults.seccomp)}`,
        ],
        CDISpecDirs: ctx.defaults.cdiSpecDirs,
        ...(cdi.devices.size > 0 && {
          DiscoveredDevices: [...cdi.devices.keys()].sort().map((ID) => ({ Source: "cdi", ID })),
        }),
      };
    },

    async diskUsage(types) {
      for (const type of types) if (!used.includes(type)) throw invalid(`unknown object type: ${type}`);
      const wants = (type: string) => types.length === 0 || types.includes(type);
      const usage = wants("image") ? imageUsage(ctx, await ctx.runtime.images.list()) : { LayersSize: 0, Images: [] };
      const containers = wants("container") ? await writeContainers(ctx, { all: true, size: true, filters: none }) : [];
      const volumes = wants("volume") ? await volumeUsage(ctx) : [];
      return {
        ...usage,
        Containers: containers,
        Volumes: volumes,
        BuildCache: wants("build-cache") ? [] : null,
      };
    },
  };
}

async function volumeUsage(ctx: EngineContext): Promise<Json[]> {
  const users = usersOfVolumes(ctx);
  const all = ctx.volumes.all().filter(({ plugin }) => !plugin);
  const documents: Json[] = [];
  await inParallel(all, SIZE_CONCURRENCY, async (volume, index) => {
    // A volume with mount options stores its files on another file system, possibly a remote one.
    const UsageData = {
      Size: volume.options.type ? 0 : await layerSize(volume.path),
      RefCount: users(volume.name).length,
    };
    documents[index] = { ...volumeDocument(volume), UsageData };
  });
  return documents;
}

/** Docker's names for the common backing file systems. */
function fileSystemOf(dir: string): string {
  const names: Readonly<Record<number, string>> = {
    61267: "extfs",
    1481003842: "xfs",
    2435016766: "btrfs",
    16914836: "tmpfs",
    801189825: "zfs",
    2035054128: "overlayfs",
  };
  return names[statfsSync(dir).type] ?? "<unknown>";
}

/** The total size of all images, and each image's shared size. */
function imageUsage(ctx: EngineContext, images: readonly Image[]): Json {
  const containers = containersByImage(ctx);
  const { shared, total } = sharedSizes(images);
  return {
    LayersSize: total,
    Images: images.map((image) => ({
      ...listed(image, containers),
      SharedSize: shared.get(image.id) ?? 0,
    })),
  };
}
