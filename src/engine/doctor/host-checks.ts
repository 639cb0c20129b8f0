/** The checks of each host by itself: kernel, packages and disks. Pure. */
import { formatSize } from "../../base/size.ts";
import { shown } from "../../swarm/manager/overlay/overlay-support.ts";
import { conditionFindings, count, DISK_REMEDY, finding, type FindingSubject } from "../watch/findings.ts";
import type { Finding } from "../watch/types.ts";
import type { DoctorFacts, NodeFacts } from "./facts.ts";
import type { CheckOutcome } from "./types.ts";

type Host = Pick<NodeFacts, "host" | "isManager"> & { readonly subject: FindingSubject };

const load = (module: string) => `Run \`modprobe ${module}\`, or boot a kernel that has it.`;

/** What a missing feature breaks, and its remedy. */
const requiredFeatures: Readonly<Record<string, readonly [what: string, remedy: string]>> = {
  bridge: ["bridges, which container networks need", load("bridge")],
  veth: ["veth devices, which container networks need", load("veth")],
  vxlan: ["VXLAN, which overlay networks need", load("vxlan")],
  nftables: ["nftables with NAT, which container networks need", load("nf_tables")],
  overlayfs: ["overlayfs, which images need", load("overlay")],
  cgroups: ["cgroups, which containers need", "Mount them: `mount -t cgroup2 none /sys/fs/cgroup`."],
};

/** Their absence is only a note. The managers report it when a network needs them. */
const optionalFeatures: Readonly<Record<string, string>> = {
  nftEgress: "The routing mesh hides client addresses without the nftables egress hook of Linux 5.16",
  esp: "Networks with `--opt encrypted` are unavailable without IPsec ESP",
  wireguard: "Networks with `--opt encrypted=wireguard` are unavailable without WireGuard",
};

export function checkKernel(hosts: readonly Host[]): CheckOutcome {
  const findings = hosts.flatMap(({ subject, host }) =>
    Object.entries(requiredFeatures).flatMap(([feature, [what, remedy]]) => {
      const why = host.features?.[feature];
      return why
        ? finding("kernel", subject, { level: "bad", what: `the kernel lacks ${what}`, why, remedy }, feature)
        : [];
    }),
  );
  const notes = Object.entries(optionalFeatures).flatMap(([feature, text]) => {
    const lacking = hosts.filter(({ host }) => host.features?.[feature]).map(({ subject }) => subject.name);
    return lacking.length > 0 ? `${text}: ${shown(lacking)}.` : [];
  });
  const kernels = [...new Set(hosts.flatMap(({ host }) => (host.features ? host.kernel : [])))];
  const observed = kernels.length > 0 ? `Linux ${shown(kernels)}` : "";
  return { findings, notes, observed, skipped: "only root can probe the kernel" };
}

/** What a missing package breaks. */
const packages: Readonly<Record<string, readonly [Finding["level"], string]>> = {
  containerd: ["bad", "containers cannot run"],
  runc: ["bad", "containers cannot run"],
  libnftables1: ["bad", "container networks cannot be set up"],
  mount: ["warn", "some volumes cannot be mounted"],
  "etcd-server": ["warn", "this host cannot be a manager"],
  tini: ["warn", "`--init` does not work"],
  procps: ["warn", "`docker top` does not work"],
};

export function checkPackages(hosts: readonly Host[]): CheckOutcome {
  const findings = hosts.flatMap(({ subject, host, isManager }) =>
    Object.entries(packages).flatMap(([name, [usual, consequence]]) => {
      const why = host.packages[name];
      const level = name === "etcd-server" && isManager ? "bad" : usual;
      const text = { level, what: `package ${name} is missing or unusable: ${consequence}` };
      return why
        ? finding("packages", subject, { ...text, why, remedy: `Run \`apt-get install ${name}\`.` }, name)
        : [];
    }),
  );
  return { findings, observed: Object.keys(packages).join(", ") };
}

/** An early warning, before the node reports disk pressure. Both limits must be undercut. */
const lowDisk = { share: 0.1, bytes: 2 * 2 ** 30 };

export function checkDisks({ checked, swarm }: DoctorFacts): CheckOutcome {
  const disks = checked.flatMap(({ subject, facts }) => facts.disks.map((disk) => ({ subject, ...disk })));
  const low = disks
    .filter(({ free, total }) => free < lowDisk.bytes && free < total * lowDisk.share)
    .map(({ subject, path, free, total }) => {
      const what = `${path} is nearly full: ${formatSize(free)} of ${formatSize(total)} free`;
      return finding("disks", subject, { level: "warn", what, remedy: DISK_REMEDY });
    });
  const least = disks.reduce((bytes, { free }) => Math.min(bytes, free), Number.POSITIVE_INFINITY);
  return {
    findings: [...low, ...conditionFindings(swarm?.nodes ?? [])],
    observed: disks.length > 0 ? `${count(disks.length, "file system")}, at least ${formatSize(least)} free` : "",
    skipped: "the data root did not respond",
  };
}
