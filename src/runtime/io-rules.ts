/**
 * Updates the per-device I/O limits of a running container by writing to its cgroup. OCI runtimes apply these limits at
 * the start, but not every runtime updates them, and none can remove a limit.
 */
import { existsSync, writeFileSync } from "node:fs";
import { cgroupDir, cgroupTrees } from "../kernel/process/cgroup.ts";
import { deviceNumber } from "./spec/devices.ts";
import type { Resources, ThrottleKind } from "./types.ts";

type Rules = readonly { readonly path: string; readonly value: number }[];
type Write = readonly [file: string, text: string];

/** The file of cgroup v1, and the key in `io.max` of v2. */
const throttles: Readonly<Record<ThrottleKind, readonly [file: string, key: string]>> = {
  readBps: ["blkio.throttle.read_bps_device", "rbps"],
  writeBps: ["blkio.throttle.write_bps_device", "wbps"],
  readIops: ["blkio.throttle.read_iops_device", "riops"],
  writeIops: ["blkio.throttle.write_iops_device", "wiops"],
};

/** "major:minor" and the new value of each device whose rule changes; 0 removes the rule. */
function changes(before: Rules = [], after: Rules = []): [string, number][] {
  const byDevice = (rules: Rules) =>
    new Map(
      rules.map(({ path, value }) => {
        const { major, minor } = deviceNumber(path);
        return [`${major}:${minor}`, value];
      }),
    );
  // The rule of an unplugged device no longer exists.
  const old = byDevice(before.filter(({ path }) => existsSync(path)));
  const now = byDevice(after);
  return [...new Set([...old.keys(), ...now.keys()])]
    .filter((device) => old.get(device) !== now.get(device))
    .map((device) => [device, now.get(device) ?? 0]);
}

/** What to write to a cgroup's files to get from one set of rules to the other. */
export function ioRuleWrites(before: Resources, after: Resources, unified: boolean): Write[] {
  const rates = (Object.keys(throttles) as ThrottleKind[]).flatMap((kind) => {
    const [file, key] = throttles[kind];
    return changes(before.throttle?.[kind], after.throttle?.[kind]).map(
      ([device, rate]): Write =>
        unified ? ["io.max", `${device} ${key}=${rate || "max"}`] : [file, `${device} ${rate}`],
    );
  });
  const weights = changes(before.blkioWeightDevices, after.blkioWeightDevices).map(
    ([device, weight]): Write => [
      unified ? "io.bfq.weight" : "blkio.bfq.weight_device",
      `${device} ${weight || "default"}`,
    ],
  );
  return [...rates, ...weights];
}

export function updateIoRules(cgroup: string, before: Resources, after: Resources): void {
  for (const [file, text] of ioRuleWrites(before, after, cgroupTrees().unified)) {
    const dir = cgroupDir(cgroup, "blkio");
    if (!dir) throw new Error("failed to set a block I/O limit: the blkio cgroup is not mounted");
    writeFileSync(`${dir}/${file}`, text);
  }
}
