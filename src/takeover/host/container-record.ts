/** Converts what `docker inspect` shows of a container into Skein's record of it. */
import { join } from "node:path";
import type { DaemonConfig } from "../../daemon/settings.ts";
import { discardUnsupported } from "../../engine/containers/config/limits.ts";
import { DOCKER_ROOT, redirectDockerBinds } from "../../engine/containers/files/docker-root.ts";
import { planMounts, plannedVolume } from "../../engine/containers/files/mounts.ts";
import { use, withContainerDefaults } from "../../engine/containers/lifecycle/create.ts";
import { formerDockerRoot } from "../../engine/former-docker-root.ts";
import type { HostConfig } from "../../engine/request-schemas.ts";
import type { ContainerRecord, MountPoint } from "../../engine/store/container-record.ts";
import { NEVER } from "../../engine/time.ts";
import { findRuntime, runtimeNamed } from "../../runtime/oci.ts";
import type { Image } from "../../runtime/types.ts";
import { type HostEngineInfo, type InspectedContainer, isGenerated, inspectedName } from "../inventory.ts";
import type { Conversion, MovedContainer } from "../journal.ts";
import { movedEndpoints, noRestart } from "./workloads.ts";

type ImageFinder = (ref: string) => Image | undefined;

/** Throws for a runtime that Skein lacks. If that was the source's default, the container gets Skein's default instead. */
export function hostConfigOf(
  { HostConfig }: InspectedContainer,
  info: HostEngineInfo,
  config: DaemonConfig,
): HostConfig {
  const own = HostConfig.Runtime;
  const isReplaced = own === info.DefaultRuntime && !findRuntime(config.ociRuntimes, own);
  const { name } = runtimeNamed(config.ociRuntimes, isReplaced ? "" : own);
  return withContainerDefaults({ ...HostConfig, Runtime: name }, config.containers);
}

/** The mounts that the container has now, which its settings alone do not determine: volumes have generated names. */
export function plannedMounts(container: InspectedContainer, dataRoot: string, image: ImageFinder): MountPoint[] {
  const { HostConfig } = container;
  const volumes = join(dataRoot, "volumes");
  const plan = (settings: HostConfig) =>
    planMounts({ Volumes: {} }, settings, {
      volume: plannedVolume,
      isEmpty: () => false,
      mountsOf: () => [],
      provide: () => {},
      image,
      flatReadOnly: false,
    });
  const requested = plan({ ...HostConfig, VolumesFrom: [] });
  // Add the mounts that were not requested directly: the image's volumes, and the mounts that --volumes-from inherited
  // from a container that may be gone.
  const others = container.Mounts.filter(
    ({ Type, Destination }) => Type !== "tmpfs" && !requested.some(({ target }) => target === Destination),
  ).map(({ Type, Name, Source, Destination, RW, Propagation }) => ({
    Type,
    Source: Type === "bind" ? Source : Name,
    Target: Destination,
    ReadOnly: !RW,
    Consistency: "",
    BindOptions: {
      Propagation,
      NonRecursive: false,
      CreateMountpoint: true,
      ReadOnlyNonRecursive: false,
      ReadOnlyForceRecursive: false,
    },
    VolumeOptions: undefined,
    TmpfsOptions: undefined,
    ImageOptions: undefined,
    ClusterOptions: undefined,
  }));
  const implied = plan({ ...HostConfig, VolumesFrom: [], Binds: [], Tmpfs: {}, Mounts: others }).map((mount) => ({
    ...mount,
    fromMounts: false,
    own: isGenerated(mount.name) && HostConfig.VolumesFrom.length === 0,
  }));
  return [...requested, ...implied].map((mount) => {
    if (mount.type !== "volume") return mount;
    const name = container.Mounts.find(({ Destination }) => Destination === mount.target)?.Name || mount.name;
    return { ...mount, name, source: join(volumes, name, "_data"), copyUp: false };
  });
}

function mountsOf(container: InspectedContainer, dataRoot: string, image: ImageFinder): MountPoint[] {
  const paths = { volumes: join(dataRoot, "volumes"), containers: join(dataRoot, "containers") };
  const roots = { dockerRoot: DOCKER_ROOT, formerRoot: formerDockerRoot(dataRoot) };
  return redirectDockerBinds({ ...roots, ...paths }, plannedMounts(container, dataRoot, image));
}

export function containerRecordOf(
  moved: MovedContainer,
  imageId: string,
  { info, networks }: Pick<Conversion, "info" | "networks">,
  config: DaemonConfig,
  image: ImageFinder,
): ContainerRecord {
  const { stopped } = moved;
  const { State } = stopped;
  const { host } = discardUnsupported(hostConfigOf(stopped, info, config));
  // A container with --rm is recorded as never started, because a starting skeind would remove it if it had exited.
  const started = State.StartedAt !== NEVER && !host.AutoRemove;
  // The default bridge has another ID in Skein. An empty ID makes Skein look the network up by name.
  const idOf = (name: string) => (name === "bridge" ? "" : (networks.find(({ Name }) => Name === name)?.Id ?? ""));
  const isPrimary = ([name]: readonly [string, unknown]) => Number([name, idOf(name)].includes(host.NetworkMode));
  const endpoints = movedEndpoints(moved).sort((a, b) => isPrimary(b) - isPrimary(a));
  return {
    id: stopped.Id,
    name: inspectedName(stopped),
    created: stopped.Created,
    imageId,
    path: stopped.Path,
    args: stopped.Args,
    config: stopped.Config,
    hostConfig: { ...host, RestartPolicy: noRestart },
    networks: Object.fromEntries(endpoints.map(([name, settings]) => [name, use(settings, idOf(name))])),
    mounts: mountsOf(stopped, config.dataRoot, image),
    state: {
      status: started ? "exited" : "created",
      pid: 0,
      exitCode: State.ExitCode,
      error: State.Error,
      oomKilled: State.OOMKilled,
      startedAt: State.StartedAt,
      finishedAt: State.FinishedAt,
    },
    restartCount: stopped.RestartCount,
    restartDelay: 0,
    manuallyStopped: started,
    endedByHost: (started && moved.before.State.Running) || undefined,
    started,
    task: undefined,
  };
}
