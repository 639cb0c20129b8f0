/** The checks of each host by itself: kernel, packages and disks. Pure. */
import { type LinuxDistribution, moduleSource, packageSource } from "../../base/distribution.ts";
import { formatSize } from "../../base/size.ts";
import { count, shown } from "../../base/text.ts";
import { isNearlyFull } from "../health/disk-consumers.ts";
import { type FindingSubject, finding } from "../health/findings.ts";
import type { Finding } from "../health/types.ts";
import type { DoctorFacts, NodeFacts } from "./facts.ts";
import type { CheckOutcome } from "./types.ts";

type Host = Pick<NodeFacts, "host" | "isManager" | "problems"> & { readonly subject: FindingSubject };

const distributionOf = ({ kernel, distribution }: Host["host"]): LinuxDistribution => ({
  kernel,
  ...distribution,
});

/** For each required kernel feature: a description of what needs it, and the kernel module that provides it. */
const requiredFeatures: Readonly<Record<string, readonly [what: string, module?: string]>> = {
  bridge: ["bridges, which container networks need", "bridge"],
  veth: ["veth devices, which container networks need", "veth"],
  vxlan: ["VXLAN, which overlay networks need", "vxlan"],
  nftables: ["nftables with NAT, which container networks need", "nf_tables"],
  overlayfs: ["overlayfs, which images need", "overlay"],
  cgroups: ["cgroups, which containers need"],
};

/** A missing optional feature yields only this note. The managers report a problem once a network needs the feature. */
const optionalFeatures: Readonly<Record<string, string>> = {
  nftEgress:
    "The routing mesh hides client addresses without the nftables egress hook of Linux 5.16, which a user namespace may restrict",
  esp: "Networks with `--opt encrypted` are unavailable without IPsec ESP",
  wireguard: "Networks with `--opt encrypted=wireguard` are unavailable without WireGuard",
};

export function checkKernel(hosts: readonly Host[]): CheckOutcome {
  const findings = hosts.flatMap(({ subject, host, problems }) =>
    Object.entries(requiredFeatures).flatMap(([key, [lacking, module = ""]]) => {
      const why = host.features?.[key];
      const code = module ? "kernel-module" : "cgroups-missing";
      const isReported = problems.some(({ level, text }) => level === "bad" && text.endsWith(`the module ${module}`));
      if (!why || isReported) return [];
      const source = moduleSource(distributionOf(host));
      return finding(code, subject, { what: `the kernel lacks ${lacking}`, why, module, source, key });
    }),
  );
  const notes = Object.entries(optionalFeatures).flatMap(([feature, text]) => {
    const lacking = hosts.filter(({ host }) => host.features?.[feature]).map(({ subject }) => subject.name);
    return lacking.length > 0 ? `${text}: ${shown(lacking)}.` : [];
  });
  for (const { subject, problems } of hosts) {
    const unused = problems.filter(({ check, level }) => check === "kernel" && level === "info");
    notes.push(...unused.map(({ text, remedy }) => `${subject.name}: ${text}. ${remedy}`));
  }
  const kernels = [...new Set(hosts.flatMap(({ host }) => (host.features ? host.kernel : [])))];
  const observed = kernels.length > 0 ? `Linux ${shown(kernels)}` : "";
  return { findings, notes, observed, skipped: "only root can probe the kernel" };
}

/** For each package: the severity and the consequence if it is missing. */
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
      const isMild = usual === "warn" && !(name === "etcd-server" && isManager);
      const what = `package ${name} is missing or unusable: ${consequence}`;
      const source = packageSource(distributionOf(host), name);
      return why ? finding("package-missing", subject, { what, why, isMild, source, key: name }) : [];
    }),
  );
  return { findings, observed: Object.keys(packages).join(", ") };
}

export function checkDisks({ checked }: DoctorFacts): CheckOutcome {
  const disks = checked.flatMap(({ subject, facts }) => facts.disks.map((disk) => ({ subject, ...disk })));
  const low = disks.filter(isNearlyFull).map(({ subject, path, free, total, consumers = "" }) => {
    const what = `${path} is nearly full: ${formatSize(free)} of ${formatSize(total)} free`;
    return finding("disk-full", subject, { what, consumers });
  });
  const oldCopies = checked.flatMap(({ subject, facts: { oldCopies } }) => {
    if (!oldCopies?.count) return [];
    const size = oldCopies.bytes === undefined ? "not measured yet" : formatSize(oldCopies.bytes);
    const what = `it keeps ${count(oldCopies.count, "old volume copy", "old volume copies")} (${size})`;
    return finding("volume-old-copies", subject, { what });
  });
  const least = disks.reduce((bytes, { free }) => Math.min(bytes, free), Number.POSITIVE_INFINITY);
  return {
    findings: [...low, ...oldCopies],
    observed: disks.length > 0 ? `${count(disks.length, "file system")}, at least ${formatSize(least)} free` : "",
    skipped: "the data root did not respond",
  };
}
