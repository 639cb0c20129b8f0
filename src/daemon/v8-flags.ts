/** How soon V8 makes machine code. Most of what a daemon does is called some thousand times: to optimise that takes longer than to run it. */
import { setFlagsFromString } from "node:v8";

/** `isLittle`: nothing for what runs seldom; what runs often is compiled all the same. Otherwise V8's own numbers. */
export const compilingFlags = (isLittle: boolean): string[] => [
  isLittle ? "--no-sparkplug" : "--sparkplug",
  `--invocation-count-for-maglev=${isLittle ? 10_000 : 400}`,
  `--invocation-count-for-turbofan=${isLittle ? 30_000 : 3_000}`,
];

/** With what they load, nearly all of Node's own modules that a daemon uses. */
const usedModules = [
  ...["child_process", "crypto", "dgram", "dns/promises", "fs/promises", "http2", "https", "os", "perf_hooks"],
  ...["stream/consumers", "stream/promises", "timers/promises", "worker_threads", "zlib"],
];

/** From a start on. Node's own modules are loaded first: they come compiled for the usual flags, and would be compiled anew. */
export function reduceJit(): void {
  for (const name of usedModules) process.getBuiltinModule(name);
  for (const flag of compilingFlags(true)) setFlagsFromString(flag);
}
