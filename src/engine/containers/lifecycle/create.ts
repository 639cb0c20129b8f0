/**
 * `docker create`: creates a container that is ready to start, or rolls everything back. Named volumes are never rolled
 * back, as in Docker: another container may already use them.
 */
import { isIP } from "node:net";
import { posix } from "node:path";
import { cpuPlatform } from "../../../base/cpu-level.ts";
import { conflict, invalid, messageOf, notFound } from "../../../base/errors.ts";
import { hexId, shortId } from "../../../base/id.ts";
import { splitReference } from "../../../base/image-reference.ts";
import { labelOfGroup } from "../../../base/labels/validate.ts";
import { formatPlatform, isCompatible, normalPlatform, parsePlatform } from "../../../base/platform.ts";
import { createTickQueue } from "../../../base/yield.ts";
import { awaitNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import { cgroupVersion } from "../../../kernel/process/cgroup.ts";
import type { NetworkSpec } from "../../../network/types.ts";
import { checkParent } from "../../../runtime/cgroups.ts";
import { MIN_CRUN, recordedRuntime } from "../../../runtime/oci.ts";
import type { Image } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { ContainerDefaults } from "../../defaults.ts";
import { logWithDefaults } from "../../logs/drivers.ts";
import { withDefaultLimit } from "../../logs/rotation.ts";
import type { ContainerConfig, EndpointSettings, HostConfig } from "../../request-schemas.ts";
import type { Container } from "../../store/container.ts";
import type { ContainerRecord, MountPoint, NetworkUse } from "../../store/container-record.ts";
import { NEVER, rfc3339Nano } from "../../time.ts";
import type { ContainerCreate } from "../../types.ts";
import { discardUnsupported } from "../config/limits.ts";
import { commandLine, mergeConfig } from "../config/merge-config.ts";
import { checkContainerName, randomName } from "../config/names.ts";
import { requirePlatform } from "../config/platform.ts";
import { joined, rootfsSpec } from "../config/spec.ts";
import { refuseConflicts, validateConfig } from "../config/validate.ts";
import { emitContainer } from "../event-attributes.ts";
import { awaitsCopyUp, copyUp } from "../files/copyup.ts";
import { bindSource, isUnusedDockerRoot, redirectDockerBinds } from "../files/docker-root.ts";
import { heldPathsOf, isImageVolumeHolder, prepareHeldPaths } from "../files/image-volumes.ts";
import { hostPaths, planMounts, provideSource } from "../files/mounts.ts";
import { volumeProvider } from "../files/new-volumes.ts";
import { storeTask } from "../files/task-files.ts";
import { checkLinks, parseLink } from "../network/links.ts";
import { type FindNetwork, findNetworks } from "../network/network-refs.ts";
import { refuseOverlap } from "../network/subnet-overlap.ts";
import { removeVolumes } from "./remove.ts";

/** Adds ":latest" to a reference without a tag or digest. */
function withTag(reference: string): string {
  return /[:@][^/]*$/.test(reference) ? reference : `${reference}:latest`;
}

/**
 * Spreads creations over event-loop iterations: hundreds may arrive together, each costing a millisecond and a file
 * write.
 */
const nextTick = createTickQueue();

export async function createContainer(
  ctx: EngineContext,
  request: ContainerCreate,
): Promise<{ Id: string; Warnings: string[] }> {
  if (request.config.Image === "") throw invalid("no image specified");
  const id = hexId();
  const requested = request.name && checkContainerName(request.name);
  const platform = request.platform ? parsePlatform(request.platform) : undefined;
  await nextTick();
  const image = await ctx.runtime.images.find(request.imageId ?? request.config.Image, platform);
  if (!image) {
    // Throw a syntax error for a malformed reference, because a 404 would make the client try to pull it.
    splitReference(request.config.Image);
    throw notFound(`No such image: ${withTag(request.config.Image)}`);
  }
  requirePlatform(request.config.Image, image, platform, isCompatible);
  // Choose and reserve the name synchronously, because other creations run concurrently.
  const name = requested || randomName((taken) => ctx.registry.nameTaken(taken));
  ctx.registry.reserve(name, id);
  // The container becomes visible as soon as it has volumes, which protects them from removal. The lock makes other
  // operations wait until it is complete.
  return await ctx.locks.run(id, () => createOrRollBack(ctx, id, name, image, request));
}

async function createOrRollBack(
  ctx: EngineContext,
  id: string,
  name: string,
  image: Image,
  request: ContainerCreate,
): Promise<{ Id: string; Warnings: string[] }> {
  const undo = new AsyncDisposableStack();
  undo.defer(() => ctx.registry.release(name, id));
  try {
    const { container, warnings } = await build(ctx, id, name, image, request, undo);
    undo.move();
    emitContainer(ctx, container, "create");
    return { Id: id, Warnings: warnings };
  } catch (error) {
    await undo.disposeAsync();
    throw error;
  }
}

/**
 * Finds a container that this one depends on. Fails with 400 rather than 404, which the CLI would mistake for a missing
 * image.
 */
function existing(ctx: EngineContext, ref: string): Container {
  const found = ctx.registry.find(ref);
  if (!found) throw invalid(`No such container: ${ref}`);
  return found;
}

/** Finds the local images that image mounts refer to. */
async function mountedImages(ctx: EngineContext, { Mounts }: HostConfig): Promise<Map<string, Image>> {
  const images = new Map<string, Image>();
  for (const { Type, Source } of Mounts) {
    const image = Type === "image" && Source !== "" ? await ctx.runtime.images.find(Source) : undefined;
    if (image) images.set(Source, image);
  }
  return images;
}

/** Docker's warning about an image for a foreign platform, if the request did not specify one. */
function platformWarning(request: ContainerCreate, image: Image): string[] {
  const host = cpuPlatform();
  const actual = normalPlatform(image);
  if (request.platform || isCompatible(host, actual)) return [];
  return [
    `The requested image's platform (${formatPlatform(actual)}) does not match the detected host platform ` +
      `(${formatPlatform(host)}) and no specific platform was requested`,
  ];
}

/** Validates a request against this host, and completes `config`. It creates nothing. */
export async function configure(
  ctx: EngineContext,
  id: string,
  request: ContainerCreate,
  config: ContainerConfig,
): Promise<{ hostConfig: HostConfig; warnings: string[] }> {
  const completed = withContainerDefaults(request.hostConfig, ctx.defaults);
  const requested = { ...completed, LogConfig: withDefaultLimit(completed.LogConfig) };
  refuseConflicts(request.config, requested);
  validateConfig(config, requested);
  const misplaced = !request.task && labelOfGroup(request.config.Labels, "skein.policy");
  if (misplaced) throw invalid(`${misplaced} is a service label: policy is not enforced for standalone containers`);
  checkParent(ctx.runtime.cgroupDriver, requested.CgroupParent);
  requested.Runtime = recordedRuntime(ctx.runtime.ociRuntimes, completed.Runtime);
  const { host: hostConfig, warnings } = discardUnsupported(requested);
  if (completed.Runtime && completed.Runtime !== requested.Runtime)
    warnings.push(`crun before ${MIN_CRUN} has security faults, so this container runs on ${requested.Runtime}`);
  const pidDonor = joined(hostConfig.PidMode);
  if (pidDonor !== undefined && !ctx.registry.find(pidDonor)) throw invalid(`No such container: ${pidDonor}`);
  config.WorkingDir &&= posix.resolve(config.WorkingDir);
  // On other networks a link is only a name, which is resolved when it is used.
  if (hostConfig.NetworkMode === "bridge") checkLinks(ctx, hostConfig.Links);
  else hostConfig.Links.forEach(parseLink);
  if (!config.Hostname) {
    config.Hostname = hostConfig.NetworkMode === "host" || hostConfig.UTSMode === "host" ? ctx.hostname : shortId(id);
  }
  const sources = hostPaths(hostConfig);
  await awaitNetworkFs(sources);
  await awaitNetworkFs(
    sources.map((source) => bindSource(ctx.paths, source)).filter((path) => !sources.includes(path)),
  );
  return { hostConfig, warnings };
}

async function build(
  ctx: EngineContext,
  id: string,
  name: string,
  image: Image,
  request: ContainerCreate,
  undo: AsyncDisposableStack,
): Promise<{ container: Container; warnings: string[] }> {
  const config = mergeConfig(request.config, image.config);
  const { hostConfig, warnings } = await configure(ctx, id, request, config);
  const images = await mountedImages(ctx, hostConfig);
  const lookups = {
    mountsOf: (ref: string) => existing(ctx, ref).record.mounts,
    image: (ref: string) => images.get(ref),
    holdsImageVolumes: (mount: MountPoint) =>
      request.task !== undefined && isImageVolumeHolder(ctx, request.task, mount),
    flatReadOnly: request.flatReadOnly ?? false,
  };
  const volume = await volumeProvider(
    ctx,
    (host) => planMounts(config, hostConfig, { ...lookups, ...host }),
    (name) => undo.defer(() => removeVolumes(ctx, [name])),
  );
  // Plugins' volumes are normally populated at the first start, but the source of `--volumes-from` may never start.
  for (const spec of hostConfig.VolumesFrom) {
    const holder = existing(ctx, spec.split(":")[0] ?? "");
    if (awaitsCopyUp(holder)) await ctx.locks.run(holder.id, () => copyUp(ctx, holder));
  }
  const find = await findNetworks(ctx, id, [
    hostConfig.NetworkMode,
    ...Object.keys(request.networking.EndpointsConfig),
  ]);
  const planned = planMounts(config, hostConfig, {
    ...lookups,
    volume,
    isEmpty: (volume) => ctx.volumes.isEmpty(volume),
    provide: (source, mayMake) => {
      if (!isUnusedDockerRoot(ctx.paths, source)) provideSource(bindSource(ctx.paths, source), mayMake);
    },
  });
  const mounts = redirectDockerBinds(ctx.paths, planned);
  const { path, args } = commandLine(config);
  const record: ContainerRecord = {
    id,
    name,
    created: rfc3339Nano(ctx.clock.now()),
    imageId: image.id,
    path,
    args,
    config,
    hostConfig,
    networks: planNetworks(ctx, hostConfig, request, find),
    mounts,
    state: { status: "created", pid: 0, exitCode: 0, error: "", oomKilled: false, startedAt: NEVER, finishedAt: NEVER },
    restartCount: 0,
    restartDelay: 0,
    manuallyStopped: false,
    endedByHost: undefined,
    started: false,
    task: request.task && storeTask(ctx, id, request.task, undo),
  };
  const container = ctx.registry.add(record);
  undo.defer(() => {
    // Makes a start that is waiting for the lock fail.
    record.state.status = "dead";
    return ctx.registry.drop(container);
  });
  undo.defer(() =>
    ctx.runtime.remove(id).catch((error) =>
      ctx.log.warn("failed to clean up after a failed container creation; will retry at the next daemon start", {
        container: id,
        error: messageOf(error),
      }),
    ),
  );
  // The container protects its images from removal only from here on, so check that they still exist.
  for (const [ref, { id }] of [[request.config.Image, image] as const, ...images]) {
    if (!(await ctx.runtime.images.remains(id))) throw notFound(`No such image: ${withTag(ref)}`);
  }
  for (const { name } of mounts.filter(({ type }) => type === "volume")) {
    await ctx.volumes.durable(name);
    await ctx.volumes.filled(name);
  }
  const recorded = Promise.withResolvers<void>();
  try {
    // A plugin's volume is populated at the first start. Until then, another node may have it mounted.
    const isDue = (mount: MountPoint) => mount.copyUp && !mount.driver;
    const needsLayer = mounts.some(isDue) || heldPathsOf(record).length > 0;
    await ctx.runtime.create(rootfsSpec(record), needsLayer ? undefined : recorded.promise);
    await copyUp(ctx, container, isDue);
    await prepareHeldPaths(ctx, record);
    // Save the record last. After a crash, a container without one was never acknowledged and is cleaned up.
    await ctx.registry.save(container);
    for (const { type, name } of request.task ? mounts : []) if (type === "volume") await ctx.volumes.release(name);
  } finally {
    recorded.resolve();
  }
  return { container, warnings: [...platformWarning(request, image), ...publishWarning(request), ...warnings] };
}

function publishWarning({ task, config }: ContainerCreate): string[] {
  const label = !task && labelOfGroup(config.Labels, "skein.publish");
  return label ? [`${label} is a service label, and is ignored: to limit a port, use -p ADDRESS:PORT:PORT`] : [];
}

export function withContainerDefaults(host: HostConfig, defaults: ContainerDefaults): HostConfig {
  return {
    ...host,
    NetworkMode: host.NetworkMode === "" || host.NetworkMode === "default" ? "bridge" : host.NetworkMode,
    LogConfig: logWithDefaults(host.LogConfig, defaults),
    RestartPolicy: { ...host.RestartPolicy, Name: host.RestartPolicy.Name || "no" },
    ShmSize: host.ShmSize || defaults.shmSize,
    IpcMode: host.IpcMode || defaults.ipcMode,
    PidsLimit: host.PidsLimit && Math.max(0, host.PidsLimit),
    // As much swap as memory.
    MemorySwap: host.MemorySwap || Math.max(0, host.Memory) * 2,
    CgroupnsMode: host.CgroupnsMode || cgroupnsMode(host, defaults),
  };
}

function cgroupnsMode({ Privileged }: HostConfig, defaults: ContainerDefaults): string {
  const v2 = cgroupVersion() === "2";
  if (Privileged && !v2) return "host";
  return defaults.cgroupnsMode ?? (v2 ? "private" : "host");
}

/** The networks of a new container by name, the primary network first. */
function planNetworks(
  ctx: EngineContext,
  host: HostConfig,
  request: ContainerCreate,
  find: FindNetwork,
): Record<string, NetworkUse> {
  const mode = host.NetworkMode;
  if (request.config.NetworkDisabled) return {};
  if (request.task && request.task.attachments.length > 0) {
    return Object.fromEntries(
      request.task.attachments.map(({ network }) => [network.name, use(emptySettings(), network.id)]),
    );
  }
  if (mode.startsWith("container:")) {
    const ref = mode.slice("container:".length);
    if (ref === "") throw invalid("invalid container format container:<name|id>");
    existing(ctx, ref);
    return {};
  }
  const nameOf = (key: string) => (key === "default" ? "bridge" : (find(key)?.name ?? key));
  const main = nameOf(mode);
  const named = Object.entries(request.networking.EndpointsConfig).map(
    ([key, endpoint]) => [nameOf(key), endpoint] as const,
  );
  // Use the default bridge only if the request names no network: it would give a container on an internal network
  // external access.
  const isImplied = named.length > 0 && ["", "default"].includes(request.hostConfig.NetworkMode);
  const first = isImplied && !named.some(([name]) => name === main) ? [] : [[main, emptySettings()] as const];
  const requested = new Map<string, EndpointSettings>([...first, ...named]);
  if (requested.size > 1 && ["host", "none"].includes(main)) {
    throw invalid(
      main === "host"
        ? "cannot connect container to host network - container must be in host network mode"
        : "container cannot be connected to multiple networks with one of the networks in private (none) mode",
    );
  }
  const out: Record<string, NetworkUse> = {};
  for (const [name, settings] of requested) {
    const network = find(name);
    checkSettings(name, settings, network);
    refuseOverlap(ctx, network, Object.keys(out));
    out[name] = use(settings, network?.id ?? "");
  }
  return out;
}

/** Validates endpoint settings, some of which only user-defined networks support. */
export function checkSettings(name: string, settings: EndpointSettings, network: NetworkSpec | undefined): void {
  const isDefault = ["bridge", "host", "none"].includes(name);
  const { IPv4Address = "", IPv6Address = "", LinkLocalIPs = [] } = settings.IPAMConfig ?? {};
  if (IPv4Address && isIP(IPv4Address) !== 4) throw invalid(`invalid IPv4 address: ${IPv4Address}`);
  if (IPv6Address && isIP(IPv6Address) !== 6) throw invalid(`invalid IPv6 address: ${IPv6Address}`);
  if (isDefault && (IPv4Address || IPv6Address)) {
    throw invalid("user specified IP address is supported on user defined networks only");
  }
  if (isDefault && settings.Aliases.length > 0) {
    throw invalid("network-scoped aliases are only supported for user-defined networks");
  }
  if (LinkLocalIPs.length > 0) throw conflict("link-local addresses are not supported by skein");
  if (network?.configOnly) throw invalid(`cannot connect container to config-only network ${name}`);
}

const emptySettings = (): EndpointSettings => ({
  IPAMConfig: undefined,
  Links: [],
  Aliases: [],
  MacAddress: "",
  DriverOpts: {},
  GwPriority: 0,
});

export const use = (settings: EndpointSettings, networkId: string): NetworkUse => ({
  settings,
  networkId,
  endpoint: undefined,
  attachmentId: "",
});
