/** Finds the OCI runtimes installed on this host. */
import { join } from "node:path";
import { invalid } from "../base/errors.ts";
import { bundledProgram, findProgram } from "../base/process/programs.ts";
import { writeFileAtomicNoSync } from "../base/storage/file.ts";
import { singleQuoted } from "../base/quoting.ts";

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
}

/**
 * The runtimes to look for, in order of preference. crun is faster, but treats some mounts and execs differently
 * (docs/reference/differences.md).
 */
const known = ["runc", "crun"];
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
    if (bundled) return [{ name, path: bundled, isBundled: true }];
    const program = findProgram(name, path);
    return program ? [{ name, path: program }] : [];
  });
  found.push(...added);
  if (preferred === undefined) return found;
  const chosen = found.find(({ name }) => name === (aliases[preferred] ?? preferred));
  if (!chosen) {
    const names = found.map(({ name }) => name).join(", ") || "none";
    throw invalid(`--default-runtime ${preferred}: not found; available: ${names}`);
  }
  return [chosen, ...found.filter((runtime) => runtime !== chosen)];
}

/**
 * A shell script that hides the cgroup v2 hierarchy and then runs its arguments. The parent mount is made private
 * first, or the unmount would propagate to the host.
 */
const VIEW = 'mount -n --make-private /sys/fs/cgroup; umount -n -l /sys/fs/cgroup/unified; exec "$0" "$@"';

/**
 * Returns a function that replaces a runtime's path with that of a wrapper script in `dir`, where one is needed.
 *
 * A runtime with extra arguments needs a wrapper, because a shim cannot pass them. crun needs a wrapper on a host with
 * controllers in both cgroup versions (`hasMixedCgroups`), where it would fail: the script gives it a mount namespace
 * that shows only v1. Mount propagation to and from the host is unchanged, so containers see and share the same mounts.
 */
export function runtimeWrapper(dir: string, hasMixedCgroups: boolean): (runtime: OciRuntime) => OciRuntime {
  const written = new Map<string, string>();
  return (runtime) => {
    const { name, args = [] } = runtime;
    const needsView = hasMixedCgroups && name === "crun";
    if (!needsView && args.length === 0) return runtime;
    const view = needsView ? `unshare --mount --propagation unchanged sh -c '${VIEW}' ` : "";
    const script = `#!/bin/sh\nexec ${view}${[runtime.path, ...args].map(singleQuoted).join(" ")} "$@"\n`;
    const path = join(dir, name === "crun" ? name : `runtime-${name}`);
    if (written.get(path) !== script) writeFileAtomicNoSync(path, script, 0o755);
    written.set(path, script);
    return { name, path };
  };
}

/** Looks up a runtime by name; "" selects the default. Throws Docker's error. */
export function runtimeNamed(runtimes: readonly OciRuntime[], name: string): OciRuntime {
  const found = name === "" ? runtimes[0] : runtimes.find((runtime) => runtime.name === (aliases[name] ?? name));
  if (found) return found;
  if (name === "") throw invalid("no OCI runtime is installed: runc or crun");
  throw invalid(`unknown or invalid runtime name: ${name}`);
}
