/** Finds the programs that Skein runs: the release's own copies, and the host's. */
import { spawnSync } from "node:child_process";
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { basename, delimiter, dirname, join } from "node:path";
import { errnoOf } from "../errors.ts";
import { isCheckout, packageRoot } from "../installation.ts";

const VERSION_TIMEOUT_MS = 30_000;

function ownPrograms(): string {
  if (isCheckout()) return join(packageRoot, ".cache/release/programs");
  // containerd's shims remember the paths of their programs, and may run on after releases/ID has been removed. An
  // installed release therefore uses the stable path through `current`.
  const isInstalled = basename(dirname(packageRoot)) === "releases";
  const current = join(packageRoot, "../../current/programs");
  return isInstalled && existsSync(current) ? current : join(packageRoot, "programs");
}

const own = ownPrograms();

/**
 * The directory of the release's programs (`packaging/layout.ts`). `bin/setup` fetches them for a checkout; an npm package has
 * none. SKEIN_PROGRAMS names another directory.
 */
export const bundledDir = (): string => process.env.SKEIN_PROGRAMS || own;

export const bundledProgram = (name: string): string | undefined => findProgram(name, bundledDir());

/**
 * The absolute path of a program that the release bundles: the `configured` one if a setting names it, else the release's,
 * else the one in PATH.
 */
export function locateProgram(name: string, configured?: string): string | undefined {
  if (configured) return findProgram(configured);
  return bundledProgram(name) ?? findProgram(name);
}

/** Errors of execve(2) that are the file's fault, and not that of a busy host. */
const notRunnable = ["ENOENT", "EACCES", "ENOEXEC", "ETXTBSY"];

/** The first version number that the program prints; "" if it does not run. Throws if that cannot be found out. */
export function programVersion(path: string, flag = "--version"): string {
  const { stdout, error } = spawnSync(path, [flag], { encoding: "utf8", timeout: VERSION_TIMEOUT_MS });
  if (error && !notRunnable.includes(errnoOf(error) ?? "")) throw error;
  return /(?<=\sv?)\d+(?:\.\d+)+/.exec(stdout ?? "")?.[0] ?? "";
}

/** Compares the dotted numbers at the start of two versions. */
export function compareVersions(a: string, b: string): number {
  const [left = [], right = []] = [a, b].map((text) =>
    (/^\d+(?:\.\d+)*/.exec(text)?.[0] ?? "0").split(".").map(Number),
  );
  for (let i = 0; i < Math.max(left.length, right.length); i++) {
    const difference = (left[i] ?? 0) - (right[i] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}

/** Returns a key that changes when the file is replaced or rewritten, or undefined if there is no such file. */
export function fileIdentity(path: string | undefined): string | undefined {
  try {
    const { ino, size, mtimeNs } = statSync(path ?? "", { bigint: true });
    return `${ino} ${size} ${mtimeNs}`;
  } catch {
    return undefined;
  }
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
