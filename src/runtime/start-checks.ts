/**
 * Checks a container's spec for errors that the OCI runtime would find only while it starts the container, and for
 * mounts that would make that start unsafe.
 */
import { posix } from "node:path";
import { errnoOf, invalid } from "../base/errors.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import { scratchNetNs } from "../kernel/netns.ts";
import { readSysctl, writeSysctl } from "../kernel/sysctl.ts";
import { resolveInLayers } from "./rootfs.ts";
import type { OciSpec } from "./spec/oci.ts";
import type { ContainerSpec } from "./types.ts";
import { rawOf, trustedPath } from "./paths/byte-paths.ts";
import { MAX_PATH_STEPS } from "./paths/resolve.ts";
import { createYielder } from "../base/yield.ts";
import { existsSync, statfsSync, statSync } from "./paths/calls.ts";

/** Matches the sysctls that belong to the IPC and UTS namespaces. */
const namespaced =
  /^(kernel\.(msgmax|msgmnb|msgmni|sem|shmall|shmmax|shmmni|shm_rmid_forced|domainname)|fs\.mqueue\.\w+)$/;

/**
 * Throws if a container cannot have this sysctl. A network setting is tried in a scratch namespace, where the loopback
 * device stands for the container's devices.
 */
export function checkSysctl(name: string, value: string, hasOwnNetwork: boolean): void {
  const key = /^\w+\//.test(name) ? name.replace(/[./]/g, (mark) => (mark === "/" ? "." : "/")) : name;
  if (!key.startsWith("net.")) {
    if (!namespaced.test(key)) throw invalid(`sysctl "${name}" is not in a separate kernel namespace`);
    readSysctl(key);
    return;
  }
  if (!hasOwnNetwork) throw invalid(`sysctl "${name}" not allowed in host network namespace`);
  using ns = scratchNetNs();
  try {
    // Containers get this setting by default, and it decides which values of `ip_local_port_range` are valid.
    writeSysctl("net.ipv4.ip_unprivileged_port_start", 0, ns);
    writeSysctl(key.replace(/^(net\.\w+\.(?:conf|neigh))\.(?!(?:all|default)\.)[^.]+/, "$1.lo"), value, ns);
  } catch (error) {
    throw invalid(`this kernel refuses sysctl ${name}=${value} in a container: ${errnoOf(error)}`);
  }
}

export function checkOpenFileLimit({ ulimits = [] }: Pick<ContainerSpec, "ulimits">): void {
  const hard = ulimits.find(({ name }) => name === "nofile")?.hard;
  const most = Number(readSysctl("fs.nr_open"));
  if (hard !== undefined && hard > most)
    throw invalid(`ulimit nofile=${hard} exceeds this host's fs.nr_open of ${most}`);
}

/**
 * Throws unless the command is an executable file in the image's layers. If a possible path lies in a mount, the mount
 * is assumed to provide the command.
 */
export function checkCommand(command: string, { process, mounts }: OciSpec, layers: readonly string[]): void {
  const searchPath = process.env.findLast((entry) => entry.startsWith("PATH="))?.slice("PATH=".length) ?? "";
  // All lookups share one budget, because an image can declare any number of volumes and directories in PATH.
  const budget = { steps: 8 * MAX_PATH_STEPS };
  const mountPoints = mounts.map(({ destination }) => resolveInLayers(layers, destination, { budget }).path);
  for (const directory of command.includes("/") ? [""] : searchPath.split(":")) {
    const candidate = posix.resolve(process.cwd, directory, command);
    const { path, stat: file } = resolveInLayers(layers, candidate, { budget });
    if (mountPoints.some((point) => isWithin(path, point) || isWithin(rawOf(candidate), point))) return;
    if (file?.isFile() && (file.mode & 0o111) !== 0) return;
  }
  throw invalid(`exec: ${JSON.stringify(command)}: executable file not found in the image`);
}

/** Throws if a bind mount would put a directory onto a file of the image, or a file onto a directory. */
export function checkBindTargets({ mounts = [] }: Pick<ContainerSpec, "mounts">, layers: readonly string[]): void {
  for (const { type, source, target } of mounts) {
    const isCovered = mounts.some((other) => other.target !== target && isWithin(target, other.target));
    if (type !== "bind" || isCovered || !existsSync(trustedPath(source))) continue;
    const { stat } = resolveInLayers(layers, target);
    const isDirectory = statSync(trustedPath(source)).isDirectory();
    if (!stat || stat.isDirectory() === isDirectory) continue;
    const [ours, theirs] = isDirectory ? ["directory", "file"] : ["file", "directory"];
    throw invalid(`the ${ours} ${source} cannot be mounted onto the image's ${theirs} ${target}`);
  }
}

const PROC_SUPER_MAGIC = 0x9fa0;

/**
 * Refuses symlinks at /dev, /proc and /sys, and directories that are mounted into /proc. The runtime trusts the
 * container's /dev and /proc while it sets the container up, so an image must not be able to replace them. runc refuses
 * a directory over /proc, but crun does not. Single files, as of lxcfs, are allowed.
 */
export async function checkKernelMounts(
  { mounts = [] }: Pick<ContainerSpec, "mounts">,
  layers: readonly string[],
): Promise<void> {
  // `writeInitFiles` normally hides such symlinks, but a build step may run without it.
  for (const path of ["/dev", "/proc", "/sys"]) {
    if (resolveInLayers(layers, path, { keepLastLink: true }).stat?.isSymbolicLink())
      throw invalid(`${path} must not be a symbolic link`);
  }
  const maybeYield = createYielder();
  for (const { type, source, target } of mounts) {
    await maybeYield();
    if (type === "tmpfs" || !isWithin(resolveInLayers(layers, target).path, "/proc")) continue;
    if (statSync(trustedPath(source)).isDirectory() && statfsSync(trustedPath(source)).type !== PROC_SUPER_MAGIC)
      throw invalid(`${JSON.stringify(target)} cannot be mounted because it is inside /proc`);
  }
}
