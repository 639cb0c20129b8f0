/** Finds the OCI runtimes installed on this host. */
import { invalid } from "../base/errors.ts";
import {
  bundledProgram,
  compareVersions,
  fileIdentity,
  findProgram,
  programVersion,
} from "../base/process/programs.ts";

export interface OciRuntime {
  readonly name: string;
  /** Absolute path of the program. */
  readonly path: string;
  /** Extra arguments that precede those of each call. */
  readonly args?: readonly string[];
  /**
   * Whether `path` is the program bundled with the release. If the host has a newer version, that is used instead
   * (`private-copy.ts`).
   */
  readonly isBundled?: boolean;
  /** An older version starts no container, and runc takes its place. A program that the operator names has no minimum. */
  readonly minVersion?: string;
}

/** The runtimes to look for, the default first. */
const known = ["runc", "crun"];
/**
 * Older versions of crun drop the flags of bind mounts, follow an image's links while they mount, and start an exec
 * without checking whose namespaces it enters. Some of these faults concern every container.
 */
export const MIN_CRUN = "1.32";
/** Docker's name for the runc shim. */
const aliases: Readonly<Record<string, string>> = { "io.containerd.runc.v2": "runc" };

/**
 * Returns the installed runtimes and the operator's additional ones (`more`), with the default runtime first. Throws if
 * `preferred` or an additional runtime is missing. If `path` is given, it replaces PATH, and the bundled runtimes are
 * left out.
 */
export function findRuntimes(preferred?: string, path?: string, more: readonly OciRuntime[] = []): OciRuntime[] {
  const added = more.map(({ name, path: program, args }) => {
    if (name === "runc") throw invalid("--add-runtime: the name runc is reserved for the one that is installed");
    if (!/^[A-Za-z\d][\w.-]*$/.test(name))
      throw invalid(`--add-runtime: ${JSON.stringify(name)} is not a valid runtime name`);
    const there = findProgram(program, path);
    if (!there) throw invalid(`--add-runtime ${name}: ${program} is not a program`);
    return { name, path: there, ...(args && { args }) };
  });
  const own = known.filter((name) => !more.some((runtime) => runtime.name === name));
  const found = own.flatMap((name): OciRuntime[] => {
    const bundled = path === undefined ? bundledProgram(name) : undefined;
    const program = bundled ?? findProgram(name, path);
    if (!program) return [];
    return [
      { name, path: program, ...(bundled && { isBundled: true }), ...(name === "crun" && { minVersion: MIN_CRUN }) },
    ];
  });
  found.push(...added);
  if (preferred === undefined) return found;
  const chosen = findRuntime(found, preferred);
  if (!chosen) {
    const names = found.map(({ name }) => name).join(", ") || "none";
    throw invalid(`--default-runtime ${preferred}: not found; available: ${names}`);
  }
  return [chosen, ...found.filter((runtime) => runtime !== chosen)];
}

export const findRuntime = (runtimes: readonly OciRuntime[], name: string): OciRuntime | undefined =>
  runtimes.find((runtime) => runtime.name === (aliases[name] ?? name));

/** The version of each program, with the identity of the file that reported it. */
const versions = new Map<string, { readonly file: string | undefined; readonly version: string }>();

function isOutdated({ path, minVersion }: OciRuntime): boolean {
  if (minVersion === undefined) return false;
  const file = fileIdentity(path);
  const last = versions.get(path);
  const version = last && last.file === file ? last.version : programVersion(path);
  versions.set(path, { file, version });
  return compareVersions(version, minVersion) < 0;
}

const orRunc = (runtimes: readonly OciRuntime[], runtime: OciRuntime | undefined): OciRuntime | undefined =>
  runtime && isOutdated(runtime) ? findRuntime(runtimes, "runc") : runtime;

/** The runtime that starts a container that asks for none. */
export const defaultOciRuntime = (runtimes: readonly OciRuntime[]): OciRuntime | undefined =>
  orRunc(runtimes, runtimes[0]);

/** The runtime that starts a container that asks for this name; "" selects the default. Throws Docker's error. */
export function runtimeNamed(runtimes: readonly OciRuntime[], name: string): OciRuntime {
  const asked = name === "" ? runtimes[0] : findRuntime(runtimes, name);
  const found = orRunc(runtimes, asked);
  if (found) return found;
  if (asked) throw invalid(`${asked.name} before ${asked.minVersion} has security faults; install runc`);
  if (name === "") throw invalid("no OCI runtime is installed: runc or crun");
  throw invalid(`unknown or invalid runtime name: ${name}`);
}

/** The name under which to record that runtime: `name` itself, which may be an alias, unless another takes its place. */
export function recordedRuntime(runtimes: readonly OciRuntime[], name: string): string {
  const found = runtimeNamed(runtimes, name);
  return found === findRuntime(runtimes, name) ? name : found.name;
}
