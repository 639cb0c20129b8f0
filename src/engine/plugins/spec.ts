/** Builds the container spec of a managed plugin, with the same settings as in Docker. Pure. */
import { posix } from "node:path";
import { invalid } from "../../base/errors.ts";
import { isWithin } from "../../kernel/mounts/mount-table.ts";
import type { ContainerSpec, Mount } from "../../runtime/types.ts";
import { mountTypeOf, type PluginDocument } from "./config.ts";

const PREFIX = "plugin-";
export const pluginContainerId = (pluginId: string): string => PREFIX + pluginId;
/** Whether a container in the runtime belongs to a plugin. Such containers are hidden from users. */
export const isPluginContainer = (id: string): boolean => id.startsWith(PREFIX);

export interface PluginPlace {
  /** The plugin's directory. */
  readonly dir: string;
  /** The host directory in which the plugin creates its socket. */
  readonly socketDir: string;
  readonly hostname: string;
  /** Maps the source of a bind mount to a path on this host. */
  sourceOf(path: string): string;
}

/** Translates a path in the plugin's container, such as a mount point that it returned, to a path on this host. */
export function hostPathOf({ Config }: PluginDocument, dir: string, returned: string): string {
  const path = posix.resolve("/", returned);
  const shared = posix.resolve("/", Config.PropagatedMount);
  return Config.PropagatedMount !== "" && isWithin(path, shared)
    ? posix.join(dir, "propagated-mount", posix.relative(shared, path))
    : posix.join(dir, "rootfs", path);
}

export function pluginSpec({ Id, Config, Settings }: PluginDocument, place: PluginPlace): ContainerSpec {
  const bind = (source: string, target: string, ...options: string[]): Mount => ({
    type: "bind",
    source,
    target: posix.resolve("/", target),
    readonly: false,
    options,
  });
  const declared = Config.Mounts.map((pluginMount): Mount => {
    const { Name, Source, Destination, Options } = pluginMount;
    if (mountTypeOf(pluginMount) === "tmpfs") return { ...bind("", Destination, ...Options), type: "tmpfs" };
    if (Source === undefined) throw invalid(`the source of the mount ${Name || Destination} is not specified`);
    // An optional mount, such as sshfs's key directory, has an empty source. Docker mounts a temporary directory.
    if (Source === "") return { ...bind("", Destination, "mode=711"), type: "tmpfs" };
    // A plugin that binds /dev or a directory of disks expects to see what the host mounts there later.
    const propagation = Options.some((option) => /^r?(shared|slave|private)$/.test(option)) ? [] : ["rslave"];
    return bind(place.sourceOf(Source), Destination, ...Options, ...propagation);
  });
  const etc = Config.Network.Type === "" ? [] : ["/etc/hosts", "/etc/resolv.conf"];
  return {
    id: pluginContainerId(Id),
    imageId: "",
    directory: posix.join(place.dir, "rootfs"),
    // Cloud storage plugins identify their server by its host name.
    hostname: place.hostname,
    args: [...Config.Entrypoint, ...Settings.Args],
    env: Settings.Env,
    cwd: Config.WorkDir,
    user: "0:0",
    tty: false,
    openStdin: false,
    labels: {},
    hasEmptyNetwork: Config.Network.Type !== "host",
    mounts: [
      ...(Config.PropagatedMount
        ? [bind(posix.join(place.dir, "propagated-mount"), Config.PropagatedMount, "rshared")]
        : []),
      ...declared,
      bind(place.socketDir, "/run/docker/plugins"),
      ...etc.filter((path) => !declared.some(({ target }) => target === path)).map((path) => bind(path, path, "ro")),
    ],
    capAdd: Config.Linux.Capabilities,
    seccompUnconfined: true,
    apparmorProfile: "unconfined",
    cgroupnsMode: "host",
    devices: Settings.Devices.flatMap(({ Path }) =>
      Path ? { pathOnHost: Path, pathInContainer: Path, permissions: "rwm" } : [],
    ),
    deviceCgroupRules: Config.Linux.AllowAllDevices ? ["a *:* rwm"] : [],
    pidMode: Config.PidHost ? "host" : "private",
    ipcMode: Config.IpcHost ? "host" : "private",
  };
}
