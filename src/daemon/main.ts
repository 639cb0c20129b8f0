/** The entry of `skeind`. What was compiled is kept between starts. */
import { enableCompileCache, flushCompileCache } from "node:module";
import { fileURLToPath } from "node:url";
import { reduceJit } from "./v8-flags.ts";
import { loadWithCodeCache } from "./code-cache.ts";

type Daemon = typeof import("./daemon.ts");
const pathOf = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url));
// Beside the code and no less trusted than it; never in /tmp, where others could plant what root then runs.
const kept = pathOf("../../node_modules/.cache/skein");

async function load(): Promise<{ exports: Daemon; keep: () => void }> {
  if (!import.meta.url.endsWith(".ts")) return loadWithCodeCache<Daemon>(pathOf("./daemon.js"), kept, reduceJit);
  enableCompileCache(kept);
  // Not by its name, or it would be part of this file's bundle.
  const file = "./daemon.ts";
  return { exports: await import(file), keep: flushCompileCache };
}

const { exports, keep } = await load();
process.exit(await exports.runDaemon(process.argv.slice(2), keep));
