/** Mounts of a container: Docker's defaults, then the user's, parents before children. */
import { existsSync } from "node:fs";
import { invalid } from "../../base/errors.ts";
import type { ContainerSpec, Mount } from "../types.ts";
import type { OciMount } from "./oci.ts";

const DEFAULT_SHM_SIZE = 64 * 1024 * 1024;
const propagations = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];

/** Where `--init` puts its binary inside the container. */
export const INIT_PATH = "/sbin/docker-init";

/** Host paths: the static init binary, if requested, and the directory of a shared /dev/shm. */
export interface MountSurroundings {
  readonly initBinary?: string | undefined;
  readonly shmPath?: string | undefined;
}

export function ociMounts(spec: ContainerSpec, { initBinary, shmPath }: MountSurroundings = {}): OciMount[] {
  const own = [...etcMounts(spec), ...spec.mounts.map(userMount)];
  if (initBinary) own.push(bind(initBinary, INIT_PATH, ["ro"]));
  const taken = new Set(own.map((mount) => mount.destination));
  const defaults = defaultMounts(spec, shmPath).filter(
    (mount) => !taken.has(mount.destination) && !(taken.has("/dev") && mount.destination.startsWith("/dev/")),
  );
  const depth = (mount: OciMount) => mount.destination.split("/").filter(Boolean).length;
  own.sort((a, b) => depth(a) - depth(b));
  return [...defaults, ...own];
}

/** The root propagation mode that the mounts require. With runc's default, later host mounts do not propagate. */
export function rootPropagation(mounts: readonly OciMount[]): string | undefined {
  const has = (kind: string) => mounts.some((m) => m.options.includes(kind) || m.options.includes(`r${kind}`));
  if (has("shared")) return "shared";
  if (has("slave")) return "rslave";
  return undefined;
}

function defaultMounts(spec: ContainerSpec, shmPath: string | undefined): OciMount[] {
  const readonly = spec.privileged ? [] : ["ro"];
  const mounts: OciMount[] = [
    { destination: "/proc", type: "proc", source: "proc", options: ["nosuid", "noexec", "nodev"] },
    {
      destination: "/dev",
      type: "tmpfs",
      source: "tmpfs",
      options: ["nosuid", "strictatime", "mode=755", "size=65536k"],
    },
    {
      destination: "/dev/pts",
      type: "devpts",
      source: "devpts",
      options: ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
    },
    { destination: "/sys", type: "sysfs", source: "sysfs", options: ["nosuid", "noexec", "nodev", ...readonly] },
    {
      destination: "/sys/fs/cgroup",
      type: "cgroup",
      source: "cgroup",
      options: [...((spec.writableCgroups ?? spec.privileged) ? [] : ["ro"]), "nosuid", "noexec", "nodev"],
    },
  ];
  const mqueue = {
    destination: "/dev/mqueue",
    type: "mqueue",
    source: "mqueue",
    options: ["nosuid", "noexec", "nodev"],
  };
  if (spec.ipcMode === "host") {
    // Bind-mounting the host's queues works even if we lack the privilege to mount them for its IPC namespace. A fresh
    // mount is the fallback, because not every host has /dev/mqueue.
    const queues = existsSync("/dev/mqueue") ? bind("/dev/mqueue", "/dev/mqueue", []) : mqueue;
    return [...mounts, queues, bind("/dev/shm", "/dev/shm", [])];
  }
  mounts.push(mqueue);
  if (shmPath !== undefined) {
    mounts.push(bind(shmPath, "/dev/shm", ["nosuid", "noexec", "nodev"]));
  } else if (spec.ipcMode !== "none") {
    mounts.push({
      destination: "/dev/shm",
      type: "tmpfs",
      source: "shm",
      options: ["nosuid", "noexec", "nodev", "mode=1777", `size=${spec.shmSize || DEFAULT_SHM_SIZE}`],
    });
  }
  return mounts;
}

function etcMounts(spec: ContainerSpec): OciMount[] {
  if (!spec.etc) return [];
  const access = spec.readonlyRootfs ? ["ro"] : [];
  const files: [string, string][] = [
    [spec.etc.resolvConf, "/etc/resolv.conf"],
    [spec.etc.hostname, "/etc/hostname"],
    [spec.etc.hosts, "/etc/hosts"],
  ];
  const users = new Set(spec.mounts.map((mount) => mount.target));
  return files.filter(([, target]) => !users.has(target)).map(([source, target]) => bind(source, target, access));
}

function bind(source: string, destination: string, options: string[]): OciMount {
  return { destination, type: "bind", source, options: ["rbind", "rprivate", ...options] };
}

function userMount(mount: Mount): OciMount {
  if (mount.type === "tmpfs") {
    return { destination: mount.target, type: "tmpfs", source: "tmpfs", options: tmpfsOptions(mount) };
  }
  // SELinux labels and copy-up are not kernel mount options.
  const wanted = mount.options.filter((option) => !["z", "Z", "nocopy", "ro", "rw"].includes(option));
  const options = wanted.some((option) => option === "bind" || option === "rbind") ? [] : ["rbind"];
  options.push(...wanted);
  if (!wanted.some((option) => propagations.includes(option))) options.push("rprivate");
  // "rro" is the recursive form of "ro".
  if ((mount.readonly || mount.options.includes("ro")) && !wanted.includes("rro")) options.push("ro");
  // crun would make the bind itself recursive for a recursive propagation mode.
  const flat = options.map((option) => (propagations.includes(option) ? option.replace(/^r/, "") : option));
  return {
    destination: mount.target,
    type: "bind",
    source: mount.source,
    options: wanted.includes("bind") ? flat : options,
  };
}

/** Docker's default tmpfs options, each of which the user can override. */
function tmpfsOptions(mount: Mount): string[] {
  // Docker refuses it too. Through this copy, runc before 1.4.5 and crun before 1.32 can be made to write to the host.
  if (mount.options.includes("tmpcopyup")) throw invalid('invalid tmpfs option "tmpcopyup"');
  const opposite: Record<string, string> = { noexec: "exec", nosuid: "suid", nodev: "dev" };
  const defaults = Object.keys(opposite).filter((option) => !mount.options.includes(opposite[option] ?? ""));
  const propagation = mount.options.some((option) => propagations.includes(option)) ? [] : ["rprivate"];
  const readonly = mount.readonly && !mount.options.includes("ro") ? ["ro"] : [];
  return [...new Set([...defaults, ...propagation, ...mount.options, ...readonly])];
}
