/** Finds the OCI runtimes installed on this host. */
import { join } from "node:path";
import { invalid } from "../base/errors.ts";
import { bundledProgram, compareVersions, findProgram, programVersion } from "../base/process/programs.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../base/storage/file.ts";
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

/** The runtimes to look for, in order of preference. crun needs half of runc's CPU time for a start or an exec. */
const known = ["crun", "runc"];
/** The bundled version. Older ones lack security fixes and differ more from runc, so runc is preferred to them. */
export const MIN_DEFAULT_CRUN = "1.28";
const isOldCrun = ({ path }: OciRuntime): boolean => compareVersions(programVersion(path), MIN_DEFAULT_CRUN) < 0;
/** Docker's name for the runc shim. */
const aliases: Readonly<Record<string, string>> = { "io.containerd.runc.v2": "runc" };

/**
 * Returns the installed runtimes and the operator's additional ones (`more`), with the default runtime first. Throws if
 * `preferred` or an additional runtime is missing. If `path` is given, it replaces PATH, and the bundled runtimes are
 * left out. runc is preferred with the systemd driver on cgroup v1, where crun can fail to set up a scope's cpuset.
 */
export function findRuntimes(
  preferred?: string,
  path?: string,
  more: readonly OciRuntime[] = [],
  isSystemdOnV1 = false,
): OciRuntime[] {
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
  const [first] = found;
  if (first?.name === "crun" && (isSystemdOnV1 || isOldCrun(first))) found.reverse();
  found.push(...added);
  if (preferred === undefined) return found;
  const chosen = findRuntime(found, preferred);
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
 * crun sets no OOM score for an exec, which would inherit the shim's. The kernel would then kill the container's main
 * process in its place. Before 1.9, crun also skips a container's score of 0.
 */
const setScore = (score: number): string =>
  `case " $* " in *" exec "* | *" create "*) echo ${score} 2>/dev/null >/proc/self/oom_score_adj ;; esac\n`;

/** Returns the runtime with the path that the shim of a container with this OOM score must call. */
export type RuntimeWrapper = (runtime: OciRuntime, oomScore?: number) => OciRuntime;

/**
 * Returns a function that replaces a runtime's path with that of a wrapper script in `dir`, where one is needed.
 *
 * A runtime with extra arguments needs a wrapper, because a shim cannot pass them. crun has one for each OOM score. On a
 * host with controllers in both cgroup versions (`hasMixedCgroups`), where crun would fail, the script gives it a mount
 * namespace that shows only v1. Mount propagation to and from the host is unchanged, so containers see and share the same mounts.
 */
export function runtimeWrapper(dir: string, hasMixedCgroups: boolean): RuntimeWrapper {
  return (runtime, oomScore = 0) => {
    const { name, args = [] } = runtime;
    const isCrun = name === "crun";
    if (!isCrun && args.length === 0) return runtime;
    const view = isCrun && hasMixedCgroups ? `unshare --mount --propagation unchanged sh -c '${VIEW}' ` : "";
    const command = [runtime.path, ...args].map(singleQuoted).join(" ");
    const script = `#!/bin/sh\n${isCrun ? setScore(oomScore) : ""}exec ${view}${command} "$@"\n`;
    const path = join(dir, isCrun ? `crun${oomScore === 0 ? "" : `.oom${oomScore}`}` : `runtime-${name}`);
    if (readFileIfAny(path) !== script) writeFileAtomicNoSync(path, script, 0o755);
    // On a noexec file system, crun runs directly, and an exec gets its score just after its start.
    return view === "" && args.length === 0 && !findProgram(path) ? runtime : { name, path };
  };
}

export const findRuntime = (runtimes: readonly OciRuntime[], name: string): OciRuntime | undefined =>
  runtimes.find((runtime) => runtime.name === (aliases[name] ?? name));

/** Looks up a runtime by name; "" selects the default. Throws Docker's error. */
export function runtimeNamed(runtimes: readonly OciRuntime[], name: string): OciRuntime {
  const found = name === "" ? runtimes[0] : findRuntime(runtimes, name);
  if (found) return found;
  if (name === "") throw invalid("no OCI runtime is installed: runc or crun");
  throw invalid(`unknown or invalid runtime name: ${name}`);
}
