/** The host's distribution, and how packages and kernel modules are installed on it. */
import { existsSync } from "node:fs";
import { release } from "node:os";
import { readText } from "./storage/file.ts";

export interface LinuxDistribution {
  /** `ID` of os-release, followed by the words of `ID_LIKE`. */
  readonly ids: readonly string[];
  /** The kernel's release, as `uname -r` prints it. */
  readonly kernel: string;
  /** The daemon runs in a container, so the kernel is that of another system. */
  readonly isContainer: boolean;
}

/** A field of os-release(5); "" if there is none. */
export function osRelease(
  field: string,
  text = readText("/etc/os-release") || readText("/usr/lib/os-release"),
): string {
  return new RegExp(`^${field}=["']?([^"'\\n]*)`, "m").exec(text)?.[1] ?? "";
}

export const hostDistribution = (): LinuxDistribution => ({
  ids: `${osRelease("ID")} ${osRelease("ID_LIKE")}`.split(" ").filter(Boolean),
  kernel: release(),
  isContainer: ["/run/systemd/container", "/.dockerenv", "/run/.containerenv"].some(existsSync),
});

interface Family {
  readonly install: string;
  /**
   * Maps Debian's name of a package to this family's, where they differ. Null means that the distribution's own
   * repositories lack the package.
   */
  readonly names: Readonly<Record<string, string | null>>;
  /** The package with the modules that the kernel's own package leaves out. */
  readonly modules?: (kernel: string) => string;
}

const rpmNames = {
  libnftables1: "nftables",
  mount: "util-linux",
  procps: "procps-ng",
  "etcd-server": null,
  tini: null,
};

/** The families of distributions, keyed by the `ID` field of os-release. */
const families: Readonly<Record<string, Family>> = {
  debian: { install: "apt-get install", names: {} },
  ubuntu: { install: "apt-get install", names: {}, modules: (kernel) => `linux-modules-extra-${kernel}` },
  amzn: { install: "dnf install", names: rpmNames, modules: () => "kernel-modules-extra" },
  rhel: {
    install: "dnf install",
    names: { ...rpmNames, containerd: null },
    modules: (kernel) => `kernel-modules-extra-${kernel}`,
  },
  fedora: {
    install: "dnf install",
    names: { ...rpmNames, "etcd-server": "etcd", tini: "tini-static" },
    modules: (kernel) => `kernel-modules-extra-${kernel}`,
  },
  suse: { install: "zypper install", names: { mount: "util-linux", "etcd-server": "etcd", tini: null } },
  arch: { install: "pacman -S", names: rpmNames },
};

const familyOf = ({ ids }: LinuxDistribution): Family | undefined =>
  ids.map((id) => (Object.hasOwn(families, id) ? families[id] : undefined)).find(Boolean);

/** Says where to get a package, as the end of the sentence "Install it …". `name` is the package's name in Debian. */
export function packageSource(distribution: LinuxDistribution, name: string): string {
  const family = familyOf(distribution);
  if (!family) return "with the system's package manager";
  const own = family.names[name];
  return own === null ? "with Skein's package, which includes it" : `with \`${family.install} ${own ?? name}\``;
}

/** Says where to get a kernel module, as the end of the sentence "If the module is not found, …". */
export function moduleSource(distribution: LinuxDistribution): string {
  const { kernel, isContainer } = distribution;
  if (isContainer) return "load it on the container's host, or in the virtual machine that runs the container";
  if (/microsoft/i.test(kernel)) return "run `wsl --update` in Windows, or configure a kernel that has it";
  const family = familyOf(distribution);
  return family?.modules
    ? `run \`${family.install} ${family.modules(kernel)}\``
    : "reboot if the kernel was upgraded, or else boot a kernel that has it";
}

/** What to do about a missing kernel feature. Error messages and the table of problems share these sentences. */
export const kernelRemedies = {
  module: "Run `modprobe {module}` and restart the daemon. If the module is not found, {source}.",
  library: "Install Skein's package, which includes a newer libnftables, or upgrade the host's and restart the daemon.",
  kernel: "Boot Linux 5.16 or later, with all of nftables.",
} as const;
