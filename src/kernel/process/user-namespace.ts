/**
 * What differs when the daemon runs in a user namespace, such as that of an unprivileged LXC container.
 *
 * Some limits remain there. `--oom-score-adj` below the daemon's and `--ulimit` above it fail a start, `--device` works
 * only under the device's own path, and users and files need IDs that the namespace maps. A large nftables table may
 * need a higher `net.core.wmem_max` on the host.
 */
import { readFileIfAny } from "../../base/storage/file.ts";

const MAX_GROUP = 2 ** 31 - 1;

/** The value of `net.ipv4.ping_group_range` that lets every group ping. The kernel refuses a bound that is not mapped. */
export function pingGroupRange(gidMap: string): string {
  const ends = [...gidMap.matchAll(/^\s*(\d+)\s+\d+\s+(\d+)$/gm)].map(
    ([, first, count]) => Number(first) + Number(count) - 1,
  );
  return `0 ${Math.min(MAX_GROUP, ...(ends.length > 0 ? [Math.max(...ends)] : []))}`;
}

export const ALL_GROUPS = pingGroupRange(readFileIfAny("/proc/self/gid_map") ?? "");

/** Only the initial namespace maps every ID. */
export const isInUserNamespace = !/^\s*0\s+0\s+4294967295\s*$/.test(
  readFileIfAny("/proc/self/uid_map") ?? "0 0 4294967295",
);

/** The prefix of overlayfs's own extended attributes. `trusted.*` is only for the initial namespace. */
export const OVERLAY_ATTRIBUTES = isInUserNamespace ? "user.overlay." : "trusted.overlay.";
