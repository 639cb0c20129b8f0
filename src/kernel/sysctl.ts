/**
 * Reads and writes sysctls by their dotted names. `/proc/sys/net` shows the namespace of the thread that opens the
 * file, so each access runs inside the namespace.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { errnoOf } from "../base/errors.ts";
import { KernelError } from "./error.ts";
import type { NetNs } from "./types.ts";

/** Dots are separators, so dots in a device name are written as slashes ("net.ipv4.conf.eth0/1.rp_filter"). */
function pathOf(key: string): string {
  const path = key.replaceAll(/[./]/g, (c) => (c === "." ? "/" : "."));
  if (!/^[\w/.@:-]+$/.test(path) || path.split("/").includes("..")) {
    throw new KernelError("EINVAL", `sysctl ${key}`, "no such setting");
  }
  return `/proc/sys/${path}`;
}

function inside<T>(key: string, ns: NetNs | undefined, fn: (path: string) => T): T {
  const path = pathOf(key);
  try {
    return ns ? ns.run(() => fn(path)) : fn(path);
  } catch (error) {
    const code = errnoOf(error);
    if (code === undefined || error instanceof KernelError) throw error;
    throw new KernelError(code, `sysctl ${key}`);
  }
}

/** Returns the value without its newline. Throws ENOENT if the kernel has no such sysctl. */
export function readSysctl(key: string, ns?: NetNs): string {
  return inside(key, ns, (path) => readFileSync(path, "utf8").trimEnd());
}

export function writeSysctl(key: string, value: string | number, ns?: NetNs): void {
  inside(key, ns, (path) => writeFileSync(path, String(value)));
}
