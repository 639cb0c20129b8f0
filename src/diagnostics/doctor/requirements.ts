/** Checks whether this host has the kernel features and the programs that Skein needs. Works without a daemon. */
import { release } from "node:os";
import { delimiter } from "node:path";
import { hostDistribution } from "../../base/distribution.ts";
import { messageOf } from "../../base/errors.ts";
import { missingFeature } from "../../kernel/feature.ts";
import { loadNftLibrary } from "../../kernel/netfilter/nft-context.ts";
import { bundledDir, findProgram } from "../../base/process/programs.ts";
import { initBinaries } from "../../runtime/tasks/containers.ts";
import { supportedVersionOf } from "../../swarm/store/etcd/version.ts";
import type { HostRequirements } from "./facts.ts";
import { readText } from "../../base/storage/file.ts";

const probed = ["bridge", "veth", "vxlan", "nftables", "nftEgress", "esp", "wireguard"] as const;

/** Maps each kernel feature to the reason why it is missing, or to "". Returns undefined if probing is impossible. */
function kernelFeatures(): Record<string, string> | undefined {
  const modules = `/lib/modules/${release()}`;
  const hasOverlay =
    /\toverlay$/m.test(readText("/proc/filesystems")) || readText(`${modules}/modules.dep`).includes("/overlay.ko");
  try {
    return {
      ...Object.fromEntries(probed.map((feature) => [feature, missingFeature(feature) ?? ""])),
      overlayfs: hasOverlay ? "" : "it is neither in /proc/filesystems nor a module",
      cgroups: / - cgroup2? /.test(readText("/proc/self/mountinfo")) ? "" : "no cgroup file system is mounted",
    };
  } catch {
    // The probes need a network namespace, which only root can create.
    return undefined;
  }
}

async function failureOf(attempt: () => unknown): Promise<string> {
  try {
    await attempt();
    return "";
  } catch (error) {
    return messageOf(error);
  }
}

/**
 * `running` names the packages that the daemon already uses. They count as present even if they are not in `PATH`,
 * because their paths can be configured.
 */
export async function hostRequirements(running: readonly string[] = []): Promise<HostRequirements> {
  const path = [bundledDir(), process.env.PATH ?? "", "/usr/sbin", "/sbin"].join(delimiter);
  const lacks = (...names: string[]) =>
    names.some((name) => findProgram(name, path)) ? "" : `${names.join(" or ")} was not found`;
  const etcd = findProgram("etcd", path);
  const features = kernelFeatures();
  const { kernel, ids, isContainer } = hostDistribution();
  return {
    kernel,
    distribution: { ids: [...ids], isContainer },
    ...(features && { features }),
    packages: {
      containerd: lacks("containerd"),
      runc: lacks("runc", "crun"),
      libnftables1: await failureOf(loadNftLibrary),
      "etcd-server": etcd ? await failureOf(() => supportedVersionOf(etcd)) : lacks("etcd"),
      tini: initBinaries.some((binary) => findProgram(binary)) ? "" : "docker-init or tini-static was not found",
      procps: lacks("ps"),
      mount: lacks("mount"),
      ...Object.fromEntries(running.map((name) => [name, ""])),
    },
  };
}
