/**
 * Finds containerd's shims in /proc. If the caller dies during task creation, containerd abandons the task but may
 * leave an orphaned shim, with a process that waits to be started.
 */
import { readdirSync, readFileSync } from "node:fs";

export const SHIM_PROGRAM = "containerd-shim-runc-v2";

export interface Shim {
  readonly pid: number;
  /** The container's id. */
  readonly id: string;
}

/**
 * Returns the container id from a shim's command line; undefined unless it is a shim of this containerd and namespace.
 */
export function shimOf(argv: readonly string[], socket: string, namespace: string): string | undefined {
  if (!argv[0]?.endsWith(SHIM_PROGRAM)) return undefined;
  const after = (flag: string) => argv[argv.indexOf(flag) + 1];
  if (!["-namespace", "-address", "-id"].every((flag) => argv.includes(flag))) return undefined;
  return after("-namespace") === namespace && after("-address") === socket ? after("-id") : undefined;
}

/** Returns the container id if this process is such a shim. */
export function shimAt(pid: number, socket: string, namespace: string): string | undefined {
  try {
    return shimOf(readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0"), socket, namespace);
  } catch {
    return undefined;
  }
}

/** All shims of the containerd behind `socket`. */
export function shims(socket: string, namespace: string): Shim[] {
  return readdirSync("/proc").flatMap((name) => {
    const id = /^\d+$/.test(name) && shimAt(Number(name), socket, namespace);
    return id ? [{ pid: Number(name), id }] : [];
  });
}
