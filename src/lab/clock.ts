/**
 * Simulates clock skew by preloading libfaketime into a host's `skeind`. The library rereads the offset from a file
 * every second, so it can change while the daemon runs. Only the wall clock shifts; the monotonic clock is unaffected.
 * Go programs (containerd, etcd, dockerd) keep the real time.
 */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { invalid, SkeinError } from "../base/errors.ts";
import type { HostSpec } from "./spec.ts";

const libraries = ["x86_64", "aarch64"].map((arch) => `/usr/lib/${arch}-linux-gnu/faketime/libfaketimeMT.so.1`);

const fileOf = (host: HostSpec): string => join(host.runDir, "clock");

/**
 * Shifts a host's clock by `offset` from the real time: "+1h", "-90s", "+100d". An engine that was started without an
 * offset must be restarted.
 * @throws notFound if libfaketime is not installed.
 */
export function setClock(host: HostSpec, offset: string): void {
  if (!/^[+-]\d+(\.\d+)?[smhdy]?$/.test(offset)) {
    throw invalid(`invalid clock offset ${JSON.stringify(offset)}: expected a value such as +1h, -90s or +100d`);
  }
  if (!libraries.some((path) => existsSync(path))) {
    throw new SkeinError("notFound", "libfaketime is not installed", {
      hint: "apt-get install libfaketime",
    });
  }
  writeFileSync(fileOf(host), `${offset}\n`);
}

/** Reports whether an offset was ever set for this host. */
export const hasOwnClock = (host: HostSpec): boolean => existsSync(fileOf(host));

/**
 * libfaketime names semaphores in /dev/shm after PIDs. PIDs repeat across hosts, so each host gets a private /dev/shm.
 */
const SCRIPT = `grep -q ^skein-shm /proc/mounts || mount -n -t tmpfs skein-shm /dev/shm
export LD_PRELOAD="$0" FAKETIME_TIMESTAMP_FILE="$1"
export FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_ONLY_CMDS=node
shift
exec "$@"`;

/** Returns the command prefix that runs the engine with a shifted clock, or nothing if no offset is set. */
export function fakeClockArgs(host: HostSpec): string[] {
  const library = libraries.find((path) => existsSync(path));
  if (!library || !hasOwnClock(host)) return [];
  return ["sh", "-c", SCRIPT, library, fileOf(host)];
}
