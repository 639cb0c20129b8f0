/**
 * The entry point of `skeind`. It only loads and runs `daemon.ts`, which has the startup and shutdown sequence. The two
 * are separate so that the daemon's code can be loaded through a cache of compiled code (`code-cache.ts`).
 */
import { enableCompileCache, flushCompileCache } from "node:module";
import { fileURLToPath } from "node:url";
import { codeCacheDir } from "../base/code-cache-dir.ts";
import { loadWithCodeCache } from "./code-cache.ts";

type Daemon = typeof import("./daemon.ts");
const pathOf = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url));

async function load(): Promise<{ exports: Daemon; keep: () => void }> {
  if (!import.meta.url.endsWith(".ts")) return loadWithCodeCache<Daemon>(pathOf("./daemon.js"), codeCacheDir);
  enableCompileCache(codeCacheDir);
  // The specifier is a variable, so that the bundler does not inline the module.
  const file = "./daemon.ts";
  return { exports: await import(file), keep: flushCompileCache };
}

const { exports, keep } = await load();
process.exit(await exports.runDaemon(process.argv.slice(2), keep));
