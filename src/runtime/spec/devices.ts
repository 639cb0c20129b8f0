/** A container's device nodes and device cgroup rules. */
import { readdirSync, statSync } from "node:fs";
import { errnoOf, invalid, SkeinError } from "../../base/errors.ts";
import type { ContainerSpec } from "../types.ts";
import type { OciDevice, OciDeviceRule } from "./oci.ts";

const allow = (type: string, major: number, minor: number): OciDeviceRule => ({
  allow: true,
  type,
  major,
  minor,
  access: "rwm",
});

/**
 * Allows null, zero, urandom, random, tty, console and tun, whose node VPN software creates itself. Runtimes add pts
 * and ptmx. The only deny rule comes first, because newer versions of crun reject others with the systemd cgroup
 * driver.
 */
const defaultRules: readonly OciDeviceRule[] = [
  { allow: false, access: "rwm" },
  allow("c", 1, 5),
  allow("c", 1, 3),
  allow("c", 1, 9),
  allow("c", 1, 8),
  allow("c", 5, 0),
  allow("c", 5, 1),
  allow("c", 10, 200),
];

export function ociDevices(spec: Pick<ContainerSpec, "privileged" | "devices" | "deviceCgroupRules">): {
  devices: OciDevice[];
  rules: OciDeviceRule[];
} {
  if (spec.privileged) {
    // The container has all of the host's devices. As in Docker, only a mapping to another path adds one.
    const renamed = (spec.devices ?? []).flatMap(({ pathOnHost, pathInContainer }) =>
      pathOnHost === pathInContainer ? [] : devicesAt(pathOnHost, pathInContainer),
    );
    return { devices: [...hostDevices("/dev"), ...renamed], rules: [{ allow: true, access: "rwm" }] };
  }
  const devices: OciDevice[] = [];
  const rules = [...defaultRules];
  for (const wanted of spec.devices ?? []) {
    const found = devicesAt(wanted.pathOnHost, wanted.pathInContainer);
    devices.push(...found);
    for (const { type, major, minor } of found) {
      rules.push({ allow: true, type, major, minor, access: wanted.permissions || "rwm" });
    }
  }
  for (const rule of spec.deviceCgroupRules ?? []) rules.push(parseRule(rule));
  return { devices, rules };
}

/** Docker's `--device-cgroup-rule`: "c 42:* rmw". */
export function parseRule(text: string): OciDeviceRule {
  const match = /^([acb]) (\d+|\*):(\d+|\*) ([rwm]{1,3})$/.exec(text);
  if (!match) throw invalid(`invalid device cgroup format '${text}'`);
  const [, type = "a", major, minor, access = "rwm"] = match;
  const rule: OciDeviceRule = { allow: true, type, access };
  if (major !== "*") rule.major = Number(major);
  if (minor !== "*") rule.minor = Number(minor);
  return rule;
}

/** One device, or all devices in a directory. */
function devicesAt(source: string, target: string): OciDevice[] {
  try {
    const device = deviceOf(source, target);
    if (device) return [device];
    if (statSync(source).isDirectory()) return hostDevices(source, target);
  } catch (error) {
    if (errnoOf(error) !== "ENOENT") throw error;
    throw new SkeinError(
      "internal",
      `error gathering device information while adding custom device "${source}": no such file or directory`,
    );
  }
  throw new SkeinError(
    "internal",
    `error gathering device information while adding custom device "${source}": not a device node`,
  );
}

/** The major and minor number of a device node. Throws Docker's error if it does not exist. */
export function deviceNumber(path: string): { major: number; minor: number } {
  try {
    return deviceNumbers(statSync(path, { bigint: true }).rdev);
  } catch (error) {
    if (errnoOf(error) !== "ENOENT") throw error;
    throw invalid(`failed to stat device ${path}: no such file or directory`);
  }
}

export const deviceNumbers = (rdev: bigint) => ({
  major: Number(((rdev >> 8n) & 0xfffn) | ((rdev >> 32n) & ~0xfffn)),
  minor: Number((rdev & 0xffn) | ((rdev >> 12n) & 0xffffff00n)),
});

function deviceOf(source: string, target: string): OciDevice | undefined {
  const stat = statSync(source, { bigint: true });
  if (!stat.isCharacterDevice() && !stat.isBlockDevice()) return undefined;
  return {
    path: target,
    type: stat.isBlockDevice() ? "b" : "c",
    ...deviceNumbers(stat.rdev),
    fileMode: Number(stat.mode & 0o7777n),
    uid: Number(stat.uid),
    gid: Number(stat.gid),
  };
}

/** Entries of /dev that a privileged container does not get from the host. */
const skipped = new Set(["pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev", "console"]);

function hostDevices(dir: string, target = dir): OciDevice[] {
  const devices: OciDevice[] = [];
  for (const entry of readdirSync(dir, { withFileTypes: true })) {
    if (skipped.has(entry.name) || entry.isSymbolicLink()) continue;
    const from = `${dir}/${entry.name}`;
    const to = `${target}/${entry.name}`;
    if (entry.isDirectory()) devices.push(...hostDevices(from, to));
    else if (entry.isCharacterDevice() || entry.isBlockDevice()) {
      const device = deviceOf(from, to);
      if (device) devices.push(device);
    }
  }
  return devices;
}
