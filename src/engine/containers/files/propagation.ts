/**
 * Checks mount propagation. A bind mount can only propagate as its source mount does, and Docker rejects modes that
 * cannot work.
 */
import { readFileSync, realpathSync } from "node:fs";
import { invalid } from "../../../base/errors.ts";
import { mountHolding } from "../../../kernel/mounts/mount-table.ts";
import type { MountPoint } from "../../store/container-record.ts";

const mountOf = (path: string) => mountHolding(realpathSync(path), readFileSync("/proc/self/mountinfo", "utf8"));

/** Whether a bind of this path can be `rslave`. */
export const canReceiveMounts = (path: string): boolean => /\b(shared|master):/.test(mountOf(path)?.fields ?? "");

export function checkPropagation(mounts: readonly Pick<MountPoint, "type" | "source" | "propagation">[]): void {
  for (const { type, source, propagation } of mounts) {
    const shared = propagation === "shared" || propagation === "rshared";
    const slave = propagation === "slave" || propagation === "rslave";
    if (type !== "bind" || (!shared && !slave)) continue;
    const { at = "", fields = "" } = mountOf(source) ?? {};
    if (/\bshared:/.test(fields) || (slave && /\bmaster:/.test(fields))) continue;
    throw invalid(`path ${source} is mounted on ${at} but it is not a shared${slave ? " or slave" : ""} mount`);
  }
}
