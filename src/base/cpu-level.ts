/** The x86-64 microarchitecture level of this host's CPU, which is the variant of amd64 images: v1 to v4. */
import { readFileSync } from "node:fs";
import { hostPlatform, normalPlatform, type Platform } from "./platform.ts";

/** The CPU flags that v2, v3 and v4 each add, as named in /proc/cpuinfo. */
const levelFlags = [
  "cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3",
  "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave",
  "avx512bw avx512cd avx512dq avx512f avx512vl",
];

export function amd64Level(cpuinfo: string): string {
  const flags = new Set(/^flags\s*:(.*)$/m.exec(cpuinfo)?.[1]?.split(" "));
  const missing = levelFlags.findIndex((level) => !level.split(" ").every((flag) => flags.has(flag)));
  return `v${(missing < 0 ? levelFlags.length : missing) + 1}`;
}

let detected: Platform | undefined;

/** The most capable platform that this host runs, such as linux/amd64/v3. */
export function cpuPlatform(): Platform {
  const host = hostPlatform();
  if (host.architecture !== "amd64") return host;
  detected ??= normalPlatform({ ...host, variant: amd64Level(readFileSync("/proc/cpuinfo", "latin1")) });
  return detected;
}
