/**
 * Distinguishes mount points from real data. To mount a single file, the OCI runtime creates an empty file as the mount
 * point. If that file lies inside a volume or bind mount, it stays there and makes the directory look used.
 */
import { posix } from "node:path";
import { isWithin } from "../../../kernel/mounts/mount-table.ts";
import { type Raw, rawOf } from "../../../runtime/paths/byte-paths.ts";
import type { Stats } from "../../../runtime/paths/calls.ts";
import type { EngineContext } from "../../context.ts";

/** Returns a filter for `hasFile` that ignores the empty mount point files in the host directory `source`. */
export function exceptMountPoints({ registry }: Pick<EngineContext, "registry">, source: string) {
  const mountPoints = new Set<Raw>();
  for (const { record } of registry.all()) {
    for (const outer of record.mounts.filter((mount) => mount.source === source)) {
      for (const { target } of [...record.mounts, ...(record.task?.files ?? [])]) {
        if (!isWithin(target, outer.target)) continue;
        mountPoints.add(rawOf(posix.join(outer.subpath ?? "", posix.relative(outer.target, target))));
      }
    }
  }
  return (path: Raw, file: Stats): boolean => file.size > 0 || !mountPoints.has(path);
}
