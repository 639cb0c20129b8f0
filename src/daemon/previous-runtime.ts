/**
 * containerd and the shims of containers outlive the daemon. Those of a data root go on with the run directory that they
 * were started in: whoever comes with another one would not see them, and would start their containers a second time.
 */
import { readdirSync, readFileSync } from "node:fs";
import { basename, dirname } from "node:path";
import { isSameFile } from "../base/storage/file.ts";
import { ownPaths } from "../runtime/containerd/config.ts";

export interface RuntimeDirectories {
  readonly dataRoot: string;
  readonly runDir: string;
}

/** Where the runtime keeps its things. */
export const runtimeDirectories = ({ dataRoot, runDir }: RuntimeDirectories) => ({
  root: `${dataRoot}/containerd`,
  run: `${runDir}/containerd`,
});

export interface PreviousRuntime extends RuntimeDirectories {
  readonly pid: number;
}

/** The containerd configuration that a process goes by: containerd itself, or a shim that was started by one. */
export function configOf(words: readonly string[]): string | undefined {
  const after = (flag: string) => (words.includes(flag) ? words[words.indexOf(flag) + 1] : undefined);
  switch (basename(words[0] ?? "")) {
    case "containerd":
      return after("--config");
    case "containerd-shim-runc-v2": {
      const socket = after("-address");
      return socket && `${dirname(socket)}/config.toml`;
    }
    default:
      return undefined;
  }
}

/** A process that belongs to one of these places and to another one than its partner; undefined when there is none. */
export function strayOf(places: RuntimeDirectories): PreviousRuntime | undefined {
  const { root, config } = ownPaths(runtimeDirectories(places));
  for (const name of readdirSync("/proc")) {
    if (!/^\d+$/.test(name)) continue;
    try {
      const theirs = configOf(readFileSync(`/proc/${name}/cmdline`, "utf8").split("\0"));
      if (theirs === undefined) continue;
      // As that process sees them: it may have mounts of its own.
      const seen = (path: string) => `/proc/${name}/root${path}`;
      const [, written] = /^root = (".*")$/m.exec(readFileSync(seen(theirs), "utf8")) ?? [];
      const theirRoot: unknown = written && JSON.parse(written);
      if (typeof theirRoot !== "string") continue;
      if (isSameFile(seen(theirRoot), root) === isSameFile(seen(theirs), config)) continue;
      return { pid: Number(name), dataRoot: dirname(dirname(theirRoot)), runDir: dirname(dirname(dirname(theirs))) };
    } catch {
      // It ended meanwhile, or is not one of ours.
    }
  }
  return undefined;
}
