/** Recognizes file systems that overlayfs refuses as a writable layer. The kernel's own error is only EINVAL. */
import { statfsSync } from "node:fs";
import { SkeinError } from "../base/errors.ts";

/** The names of the unsupported file systems, by their statfs(2) magic number. */
const unsupported = new Map([
  [0x794c7630, "overlayfs"],
  [0x6969, "NFS"],
]);

export const MOVE_DATA_ROOT =
  "Set `data-root` to a directory on ext4, XFS or Btrfs. If the daemon runs in a container, mount a volume at the data root.";

/** Returns why `dir` cannot hold the layers of containers, or undefined if no reason is known. */
export function whyNoLayersIn(dir: string): string | undefined {
  try {
    const name = unsupported.get(statfsSync(dir).type);
    return name && `the data root is on ${name}, which cannot hold the writable layers of containers`;
  } catch {
    return undefined;
  }
}

/**
 * Replaces a mount's error with its cause and remedy if the `upperdir` in `options` is on an unsupported file system.
 */
export function explainLayerError(error: unknown, options: readonly string[]): unknown {
  const upper = options.find((option) => option.startsWith("upperdir="))?.slice("upperdir=".length);
  const why = upper && whyNoLayersIn(upper);
  return why ? new SkeinError("internal", `${why}. ${MOVE_DATA_ROOT}`, { cause: error }) : error;
}
