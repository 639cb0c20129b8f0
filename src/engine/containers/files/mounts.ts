/** Plans a container's mounts from -v, --mount, --tmpfs, --volumes-from and the image's VOLUMEs. */
import { mkdirSync, statSync } from "node:fs";
import { posix } from "node:path";
import { errnoOf, invalid, notImplemented } from "../../../base/errors.ts";
import { isWithin } from "../../../kernel/mounts/mount-table.ts";
import type { Image } from "../../../runtime/types.ts";
import type { ContainerConfig, HostConfig, MountSpec } from "../../request-schemas.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { type Volume, volumeFilesPath } from "../../store/volume-record.ts";
import type { VolumeRequest } from "../../store/volumes.ts";

/** The host operations that planning needs. */
export interface MountHost {
  /** Finds or creates a volume. The name "" creates an anonymous volume. */
  volume(request: VolumeRequest): Volume;
  isEmpty(volume: Volume): boolean;
  /** Mounts of another container, for --volumes-from. */
  mountsOf(ref: string): readonly MountPoint[];
  /** Makes sure that the source of a bind exists: see `provideSource`. */
  provide(source: string, mayMake: boolean): void;
  /** Finds a local image by any of its names. */
  image(ref: string): Image | undefined;
  /** Whether the image's VOLUMEs below this mount are part of it, instead of anonymous volumes. */
  holdsImageVolumes?(mount: MountPoint): boolean;
  /** The client's API version predates recursive read-only mounts, so submounts stay writable. */
  readonly flatReadOnly: boolean;
}

const propagations = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];
const accessModes = [...propagations, "ro", "rw", "z", "Z", "nocopy", "cached", "delegated", "consistent", "default"];

const point = (target: string, part: Partial<MountPoint>): MountPoint => ({
  type: "bind",
  name: "",
  driver: undefined,
  image: "",
  source: "",
  target,
  mode: "",
  rw: true,
  below: "",
  propagation: "",
  options: [],
  own: false,
  anonymous: false,
  copyUp: false,
  fromMounts: false,
  subpath: "",
  ...part,
});

function checkTarget(target: string, spec: string): string {
  if (!posix.isAbsolute(target)) {
    throw invalid(
      `invalid volume specification: '${spec}': invalid mount config: mount path must be absolute: ${target}`,
    );
  }
  const clean = posix.normalize(target).replace(/(.)\/$/, "$1");
  if (clean === "/")
    throw invalid(`invalid volume specification: '${spec}': invalid specification: destination can't be '/'`);
  return clean;
}

/**
 * Finds or creates a volume and returns its mount. The request decides whether the container owns the volume: a volume
 * requested by name is never owned, even if that name was generated.
 */
function volumeMount(
  host: MountHost,
  requested: Parameters<MountHost["volume"]>[0],
  target: string,
  part: Partial<MountPoint> & { nocopy?: boolean },
): MountPoint {
  const { nocopy, ...rest } = part;
  const volume = host.volume(requested);
  return point(target, {
    type: "volume",
    name: volume.name,
    driver: volume.plugin?.driver,
    source: volumeFilesPath(volume),
    own: requested.name === "",
    // Whether a volume with mount options or a plugin, or a subpath, is empty is only known once it is mounted or
    // opened.
    copyUp:
      !nocopy && (volume.options.type !== undefined || Boolean(volume.plugin || part.subpath) || host.isEmpty(volume)),
    mode: "z",
    ...rest,
  });
}

/** Ensures that a bind source exists: creates a missing directory if allowed, otherwise rejects the mount. */
export function provideSource(source: string, mayMake: boolean): void {
  try {
    statSync(source);
  } catch (error) {
    if (errnoOf(error) !== "ENOENT") throw error;
    if (!mayMake) throw invalid(`invalid mount config for type "bind": bind source path does not exist: ${source}`);
    mkdirSync(source, { recursive: true });
  }
}

function modesOf(mode: string): string[] {
  const modes = mode.split(",").filter(Boolean);
  if (modes.some((word) => !accessModes.includes(word))) throw invalid(`invalid mode: ${mode}`);
  return modes;
}

/** Parses a `-v` option of the form "[source:]target[:mode]". */
function parseBind(host: MountHost, spec: string, driver: string): MountPoint {
  const parts = spec.split(":");
  if (parts.length > 3 || parts.some((part) => part === "")) throw invalid(`invalid volume specification: '${spec}'`);
  const [first = "", second, third] = parts;
  const target = checkTarget(second ?? first, spec);
  const mode = third ?? "";
  const modes = modesOf(mode);
  const common = {
    mode,
    rw: !modes.includes("ro"),
    propagation: modes.find((word) => propagations.includes(word)) ?? "",
  };
  if (second === undefined) return volumeMount(host, { name: "", driver }, target, {});
  if (!posix.isAbsolute(first)) {
    if (first.includes("/")) {
      throw invalid(
        `create ${first}: "${first}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. ` +
          "If you intended to pass a host directory, use absolute path",
      );
    }
    return volumeMount(host, { name: first, driver }, target, {
      ...common,
      mode: mode || "z",
      nocopy: modes.includes("nocopy"),
    });
  }
  const source = posix.normalize(first);
  host.provide(source, true);
  const below = host.flatReadOnly && !common.rw ? "writable" : "";
  return point(target, { source, ...common, below, propagation: common.propagation || "rprivate" });
}

/** Whether a path is relative and lexically stays inside its base directory, like Go's filepath.IsLocal. */
function isLocal(path: string): boolean {
  const clean = posix.normalize(path);
  return !posix.isAbsolute(path) && clean !== ".." && !clean.startsWith("../") && !path.includes("\0");
}

function parseMount(host: MountHost, spec: MountSpec): MountPoint {
  const bad = (what: string) => invalid(`invalid mount config for type "${spec.Type}": ${what}`);
  if (spec.Target === "") throw bad("field Target must not be empty");
  if (!posix.isAbsolute(spec.Target)) throw bad(`invalid mount path: '${spec.Target}' mount path must be absolute`);
  const target = posix.normalize(spec.Target).replace(/(.)\/$/, "$1");
  if (target === "/") throw bad("invalid specification: destination can't be '/'");
  const common = { rw: !spec.ReadOnly, fromMounts: true };
  switch (spec.Type) {
    case "bind":
      return bindMount(host, spec, target, common, bad);
    case "volume": {
      const options = spec.VolumeOptions;
      const subpath = options?.Subpath ?? "";
      if (subpath !== "" && spec.Source === "") throw bad("must not set Subpath when using anonymous volumes");
      if (!isLocal(subpath)) throw bad("subpath must be a relative path within the volume");
      const requested = {
        name: spec.Source,
        ...(options?.DriverConfig?.Name && { driver: options.DriverConfig.Name }),
        ...(options?.DriverConfig && { options: options.DriverConfig.Options }),
        ...(options && { labels: options.Labels }),
      };
      return volumeMount(host, requested, target, { ...common, nocopy: options?.NoCopy ?? false, subpath });
    }
    case "tmpfs": {
      if (spec.Source !== "") throw bad("field Source must not be specified");
      const { SizeBytes = 0, Mode = 0, Options } = spec.TmpfsOptions ?? {};
      if (Options?.some(({ length }) => length < 1 || length > 2)) throw bad("invalid option array length");
      const options = (Options ?? []).map((pair) => pair.join("="));
      if (SizeBytes > 0) options.push(`size=${SizeBytes}`);
      if (Mode > 0) options.push(`mode=${Mode.toString(8)}`);
      return point(target, { type: "tmpfs", options, ...common });
    }
    case "image": {
      if (spec.Source === "") throw bad("field Source must not be empty");
      const subpath = spec.ImageOptions?.Subpath ?? "";
      if (!isLocal(subpath)) throw bad("subpath must be a relative path within the image");
      const image = host.image(spec.Source);
      // 400 rather than 404, which the CLI would take to mean that the container's own image is missing.
      if (!image) throw invalid(`No such image: ${spec.Source}`);
      if (image.layers.length === 0) throw bad(`image ${spec.Source} has no files`);
      return point(target, { type: "image", name: spec.Source, image: image.id, subpath, ...common, rw: false });
    }
    case "npipe":
    case "cluster":
      throw notImplemented(`mounts of type ${spec.Type}`);
    default:
      throw bad("mount type unknown");
  }
}

function bindMount(
  host: MountHost,
  spec: MountSpec,
  target: string,
  common: { rw: boolean; fromMounts: boolean },
  bad: (what: string) => Error,
): MountPoint {
  if (spec.Source === "") throw bad("field Source must not be empty");
  if (!posix.isAbsolute(spec.Source)) throw bad(`invalid mount path: '${spec.Source}' mount path must be absolute`);
  const options = spec.BindOptions;
  if (options?.Propagation && !propagations.includes(options.Propagation)) {
    throw bad(`invalid propagation mode: ${options.Propagation}`);
  }
  const { ReadOnlyForceRecursive: always = false, ReadOnlyNonRecursive: never = false } = options ?? {};
  if (always && never) throw bad("options conflict: ReadOnlyNonRecursive && ReadOnlyForceRecursive");
  if (always && !spec.ReadOnly) throw bad("options conflict: Writable && ReadOnlyForceRecursive");
  if (never && !spec.ReadOnly) throw bad("options conflict: Writable && ReadOnlyNonRecursive");
  const flat = never || (spec.ReadOnly && host.flatReadOnly);
  const source = posix.normalize(spec.Source);
  host.provide(source, options?.CreateMountpoint ?? false);
  return point(target, {
    source,
    propagation: options?.Propagation || "rprivate",
    options: options?.NonRecursive ? ["bind"] : [],
    below: always ? "readonly" : flat ? "writable" : "",
    ...common,
  });
}

/** The host paths that `planMounts` accesses. */
export const hostPaths = ({ Binds, Mounts }: HostConfig): string[] =>
  [
    ...Binds.flatMap((spec) => (spec.includes(":") ? spec.slice(0, spec.indexOf(":")) : [])),
    ...Mounts.flatMap(({ Type, Source }) => (Type === "bind" ? Source : [])),
  ].filter((path) => posix.isAbsolute(path));

/** Every mount of a new container, one per target, in the order of Docker's precedence. */
export function planMounts(
  config: Pick<ContainerConfig, "Volumes">,
  hostConfig: HostConfig,
  host: MountHost,
): MountPoint[] {
  const byTarget = new Map<string, MountPoint>();
  for (const spec of hostConfig.VolumesFrom) {
    const [ref = "", mode = ""] = spec.split(":");
    const modes = modesOf(mode);
    for (const mount of host.mountsOf(ref)) {
      if (mount.type !== "tmpfs")
        byTarget.set(mount.target, {
          ...mount,
          mode: "",
          rw: mount.rw && !modes.includes("ro"),
          own: false,
          anonymous: false,
          copyUp: false,
        });
    }
  }
  const own = new Set<string>();
  const add = (mount: MountPoint) => {
    if (own.has(mount.target)) throw invalid(`Duplicate mount point: ${mount.target}`);
    own.add(mount.target);
    byTarget.set(mount.target, mount);
  };
  for (const spec of hostConfig.Binds) add(parseBind(host, spec, hostConfig.VolumeDriver));
  for (const spec of hostConfig.Mounts) add(parseMount(host, spec));
  for (const [target, options] of Object.entries(hostConfig.Tmpfs)) {
    add(point(checkTarget(target, target), { type: "tmpfs", options: options.split(",").filter(Boolean) }));
  }
  for (const requested of Object.keys(config.Volumes)) {
    const target = checkTarget(requested, requested);
    const outer = enclosingMount([...byTarget.values()], target);
    if (outer && (outer.target === target || host.holdsImageVolumes?.(outer))) continue;
    byTarget.set(target, volumeMount(host, { name: "", driver: hostConfig.VolumeDriver }, target, { mode: "" }));
  }
  return [...byTarget.values()];
}

/** The innermost mount at or above a path. */
export const enclosingMount = (mounts: readonly MountPoint[], path: string): MountPoint | undefined =>
  mounts.filter(({ target }) => isWithin(path, target)).sort((a, b) => b.target.length - a.target.length)[0];

/** Returns a placeholder volume for dry runs of `planMounts`, which must create nothing. */
export const plannedVolume = ({ name }: VolumeRequest): Volume => ({
  name,
  path: "",
  created: "",
  labels: {},
  options: {},
  anonymous: false,
  held: undefined,
  plugin: undefined,
  sealed: undefined,
  identity: undefined,
  imageCopy: undefined,
  unread: undefined,
});

/** The anonymous volumes created for this container. Only these may be removed with it. */
export function ownVolumes({ mounts, hostConfig }: Pick<ContainerRecord, "mounts" | "hostConfig">): string[] {
  return mounts
    .filter((mount) => mount.type === "volume" && (mount.own ?? wasOwn(mount, hostConfig)))
    .map(({ name }) => name);
}

/**
 * Infers ownership for format 1 records, which have only the volume's `anonymous` flag. A volume that the request
 * names, or that may come from another container, is not owned. In doubt it is left for `docker volume prune`.
 */
const wasOwn = ({ name, anonymous }: MountPoint, { Binds, Mounts, VolumesFrom }: HostConfig): boolean =>
  anonymous &&
  VolumesFrom.length === 0 &&
  !Binds.some((bind) => bind.startsWith(`${name}:`)) &&
  !Mounts.some(({ Source }) => Source === name);
