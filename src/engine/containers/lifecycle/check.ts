/**
 * A dry run of a container's creation and start, which shows whether it could run on this host. It calls the real code
 * of each step that can fail, and collects the errors. No process runs, and no container, volume or network is created.
 */
import { existsSync } from "node:fs";
import { cpuPlatform } from "../../../base/cpu-level.ts";
import { invalid, messageOf } from "../../../base/errors.ts";
import { hexId } from "../../../base/id.ts";
import { formatPlatform, isCompatible, normalPlatform } from "../../../base/platform.ts";
import type { NetworkSpec } from "../../../network/types.ts";
import { scanCdi } from "../../../runtime/cdi/registry.ts";
import { missingEmulator } from "../../../runtime/emulator.ts";
import { ociDevices } from "../../../runtime/spec/devices.ts";
import { checkOpenFileLimit, checkSysctl } from "../../../runtime/start-checks.ts";
import type { Image } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import type { VolumeRequest } from "../../store/volumes.ts";
import type { ContainerCheck, ContainerCreate } from "../../types.ts";
import { resolveDeviceRequests } from "../config/device-requests.ts";
import { commandLine, mergeConfig } from "../config/merge-config.ts";
import { ipcOf, pidOf } from "../config/shared-namespaces.ts";
import { runtimeSpec } from "../config/spec.ts";
import { checkBindSource, checkVolume } from "../files/mount-checks.ts";
import { planMounts, plannedVolume } from "../files/mounts.ts";
import { checkPropagation } from "../files/propagation.ts";
import { portBindings } from "../network/ports.ts";
import { refuseSharedSubnet } from "../network/subnet-overlap.ts";
import { configure } from "./create.ts";

interface DryRun extends Pick<ContainerRecord, "id" | "config" | "hostConfig"> {
  readonly request: ContainerCreate;
  /** Records a step's error, so that the other steps are still checked. */
  attempt<T>(step: () => T | Promise<T>): Promise<T | undefined>;
}

export async function checkContainer(
  ctx: EngineContext,
  request: ContainerCreate,
  { hasImage, incoming }: ContainerCheck,
): Promise<string[]> {
  const problems = new Set<string>();
  const attempt: DryRun["attempt"] = async (step) => {
    try {
      return await step();
    } catch (error) {
      problems.add(messageOf(error));
      return undefined;
    }
  };
  const image = hasImage ? await ctx.runtime.images.find(request.imageId ?? request.config.Image) : undefined;
  if (hasImage && !image) problems.add(`No such image: ${request.config.Image}`);
  if (image) await attempt(() => checkPlatform(image));
  await attempt(async () => {
    const id = hexId();
    const config = image ? mergeConfig(request.config, image.config) : { ...request.config };
    const { hostConfig } = await configure(ctx, id, request, config);
    const run = { id, request, config, hostConfig, attempt };
    await checkNetworks(ctx, run);
    await checkProcess(ctx, run, image, await checkMounts(ctx, run, incoming));
  });
  return [...problems];
}

function checkPlatform(image: Image): void {
  const host = cpuPlatform();
  const actual = normalPlatform(image);
  if (isCompatible(host, actual)) return;
  if (actual.os !== host.os || actual.architecture === host.architecture) {
    throw invalid(`the image is for ${formatPlatform(actual)}, and this host is ${formatPlatform(host)}`);
  }
  const missing = missingEmulator(actual);
  if (missing) throw invalid(missing);
}

async function checkNetworks(ctx: EngineContext, { request, config, hostConfig, attempt }: DryRun): Promise<void> {
  const networks: NetworkSpec[] = [];
  for (const { network } of request.task?.attachments ?? []) {
    await attempt(async () => {
      const here = await ctx.network.checkNetwork(network);
      for (const other of networks) refuseSharedSubnet(here, other);
      networks.push(here);
    });
  }
  if (hostConfig.NetworkMode === "host") return;
  for (const binding of portBindings(config, hostConfig)) await attempt(() => ctx.network.checkPort(binding, networks));
}

async function checkMounts(ctx: EngineContext, run: DryRun, incoming: readonly string[]): Promise<MountPoint[]> {
  const volumes: VolumeRequest[] = [];
  const sources: string[] = [];
  const mounts = planMounts(run.config, run.hostConfig, {
    volume(request) {
      if (!incoming.includes(request.name)) volumes.push(request);
      return plannedVolume(request);
    },
    provide(source, mayMake) {
      if (!mayMake) sources.push(source);
    },
    isEmpty: () => false,
    mountsOf: (ref) => ctx.registry.get(ref).record.mounts,
    // A task has no image mounts.
    image: () => undefined,
    flatReadOnly: false,
  });
  for (const source of sources) await run.attempt(() => checkBindSource(ctx, source));
  for (const request of volumes) await run.attempt(() => checkVolume(ctx, request, mounts));
  await run.attempt(() => checkPropagation(mounts.filter(({ source }) => existsSync(source))));
  return mounts;
}

async function checkProcess(ctx: EngineContext, run: DryRun, image: Image | undefined, mounts: MountPoint[]) {
  const { id, request, config, hostConfig, attempt } = run;
  const { DeviceRequests: devices, Sysctls: sysctls, NetworkMode: mode } = hostConfig;
  const cdiEdits = await attempt(async () =>
    devices.length > 0 ? resolveDeviceRequests(devices, await scanCdi(ctx.defaults.cdiSpecDirs)) : undefined,
  );
  const record = { id, imageId: image?.id ?? "", ...commandLine(config), config, hostConfig, mounts };
  const spec = runtimeSpec(record, {
    netnsPath: undefined,
    etc: undefined,
    // Only the targets of secrets and configs matter here, so /dev/null stands in for their files.
    extraMounts: (request.task?.files ?? []).map(({ target }) => ({
      type: "bind",
      source: "/dev/null",
      target,
      readonly: true,
      options: [],
    })),
    partOf: ({ source }) => source,
    pidOf: (ref) => pidOf(ctx, ref),
    ipcOf: (ref) => ipcOf(ctx, ref),
    defaults: ctx.defaults,
    cdiEdits,
  });
  for (const [name, value] of Object.entries(sysctls)) await attempt(() => checkSysctl(name, value, mode !== "host"));
  await attempt(() => checkOpenFileLimit(spec));
  await attempt(() => ociDevices(spec));
  if (image) await ctx.runtime.check(spec);
}
