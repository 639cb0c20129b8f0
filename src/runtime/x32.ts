/**
 * Detects whether the kernel runs x32 programs, which use 64-bit instructions with 32-bit pointers. Most distributions
 * disable that ABI. Ordinary 32-bit programs (i386) do not depend on it.
 */
import { readFileSync } from "node:fs";
import { isX32CallUnknown } from "./libc.ts";

/**
 * Whether the kernel is known to lack x32. Returns false if it is unsafe to probe. `status` is the text of
 * /proc/self/status.
 */
export function kernelLacksX32(status = readFileSync("/proc/self/status", "utf8"), probe = isX32CallUnknown): boolean {
  // A seccomp filter on the daemon itself, such as systemd's SystemCallArchitectures=, could kill it for the probe.
  return /^Seccomp:\s+0$/m.test(status) && probe();
}
