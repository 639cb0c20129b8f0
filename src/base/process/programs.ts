/** Finds the programs that Skein runs: the release's own copies, and the host's. */
import { spawnSync } from "node:child_process";
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { basename, delimiter, dirname, join } from "node:path";
import { isCheckout, packageRoot } from "../installation.ts";

const VERSION_TIMEOUT_MS = 30_000;

function ownPrograms(): string {
  if (isCheckout()) return join(packageRoot, ".cache/release/programs");
  // Shims keep the paths of their programs, and outlive the installed copy in releases/ID.
  const isInstalled = basename(dirname(packageRoot)) === "releases";
  const current = join(packageRoot, "../../current/programs");
  return isInstalled && existsSync(current) ? current : join(packageRoot, "programs");
}

const own = ownPrograms();

/**
 * The directory of the release's programs (`packaging/programs.ts`). `bin/setup` fetches them for a checkout; an npm package has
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

/**
 * The newer of the release's program and the one in PATH, so that Skein downgrades nothing. The host's wins a tie, because its
 * distribution patches it without changing the version.
 */
export function newestProgram(name: string): string | undefined {
  const [bundled, hosts] = [bundledProgram(name), findProgram(name)];
  if (!bundled || !hosts || bundled === hosts) return bundled ?? hosts;
  return compareVersions(versionOf(hosts), versionOf(bundled)) >= 0 ? hosts : bundled;
}

const versions = new Map<string, { readonly identity: string | undefined; readonly version: string }>();

/** The first version number that `--version` prints; "" if the program does not run. It is asked again when its file changes. */
function versionOf(path: string): string {
  const [known, identity] = [versions.get(path), fileIdentity(path)];
  if (known && known.identity === identity) return known.version;
  const { stdout, error } = spawnSync(path, ["--version"], { encoding: "utf8", timeout: VERSION_TIMEOUT_MS });
  const version = /(?<=\sv?)\d+(?:\.\d+)+/.exec(stdout ?? "")?.[0] ?? "";
  if (!error) versions.set(path, { identity, version });
  return version;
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

/** Changes when the file is replaced or rewritten; undefined if there is none. */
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
