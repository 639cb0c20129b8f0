/** Finds the programs that Skein runs: the release's own copies, and the host's. */
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { delimiter, join } from "node:path";
import { isCheckout, packageRoot } from "../installation.ts";

/** The release's programs, with their libraries in `lib`. `bin/setup` fetches them for a checkout; an npm package has none. */
export const bundledDir = join(packageRoot, isCheckout() ? ".cache/release/programs" : "programs");

/**
 * The absolute path of a program that the release bundles: the `configured` one if a setting names it, else the release's,
 * else the one in PATH.
 */
export function locateProgram(name: string, configured?: string): string | undefined {
  if (configured) return findProgram(configured);
  return findProgram(name, bundledDir) ?? findProgram(name);
}

/** Finds an executable by absolute path, or by name in `path`. */
export function findProgram(name: string, path = process.env.PATH ?? ""): string | undefined {
  if (name.includes("/")) return name.startsWith("/") && isProgram(name) ? name : undefined;
  return path
    .split(delimiter)
    .filter((dir) => dir.startsWith("/"))
    .map((dir) => join(dir, name))
    .find(isProgram);
}

function isProgram(path: string): boolean {
  // Most candidates do not exist, and an exception costs more than the system call.
  if (!existsSync(path)) return false;
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
