/** The scripts through which the shims call the OCI runtimes. */
import { join } from "node:path";
import { findProgram } from "../base/process/programs.ts";
import { singleQuoted } from "../base/quoting.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../base/storage/file.ts";
import type { OciRuntime } from "./oci.ts";

/**
 * A shell script that hides the cgroup v2 hierarchy and then runs its arguments. The parent mount is made private
 * first, or the unmount would propagate to the host.
 */
const VIEW = 'mount -n --make-private /sys/fs/cgroup; umount -n -l /sys/fs/cgroup/unified; exec "$0" "$@"';

/**
 * crun before 1.31 sets no OOM score for an exec, which would inherit the shim's. The kernel would then kill the
 * container's main process in its place. Before 1.9, crun also skips a container's score of 0.
 */
const setScore = (score: number): string =>
  `case " $* " in *" exec "* | *" create "*) echo ${score} 2>/dev/null >/proc/self/oom_score_adj ;; esac\n`;

/** Replaces each standard stream that is the host's /dev/null, because a runtime passes its streams on to an exec. */
function replaceNull(device: string): string {
  const path = singleQuoted(device);
  const swaps = ["0<", "1>", "2>"].map(
    (stream) => `[ /proc/self/fd/${stream[0]} -ef /dev/null ] && exec ${stream}${path}`,
  );
  return `case " $* " in *" exec "*) if [ -c ${path} ]; then\n${swaps.join("\n")}\nfi ;; esac\n`;
}

/** Returns the runtime with the path that the shim of a container with this OOM score must call. */
export type RuntimeWrapper = (runtime: OciRuntime, oomScore?: number) => OciRuntime;

/**
 * Returns a function that replaces a runtime's path with that of a wrapper script in `dir`.
 *
 * The script gives the runtime `nullDevice` in place of /dev/null (`tasks/null-device.ts`), and its extra arguments, which
 * a shim cannot pass. crun has one for each OOM score. On a host with controllers in both cgroup versions
 * (`hasMixedCgroups`), where crun would fail, the script gives it a mount namespace that shows only v1. Mount propagation
 * to and from the host is unchanged, so containers see and share the same mounts.
 */
export function runtimeWrapper(dir: string, hasMixedCgroups: boolean, nullDevice: string): RuntimeWrapper {
  return (runtime, oomScore = 0) => {
    const { name, args = [] } = runtime;
    const isCrun = name === "crun";
    const view = isCrun && hasMixedCgroups ? `unshare --mount --propagation unchanged sh -c '${VIEW}' ` : "";
    const command = [runtime.path, ...args].map(singleQuoted).join(" ");
    const script = `#!/bin/sh\n${isCrun ? setScore(oomScore) : ""}${replaceNull(nullDevice)}exec ${view}${command} "$@"\n`;
    const path = join(dir, isCrun ? `crun${oomScore === 0 ? "" : `.oom${oomScore}`}` : `runtime-${name}`);
    if (readFileIfAny(path) !== script) writeFileAtomicNoSync(path, script, 0o755);
    // On a noexec file system, the runtime runs directly, and an exec gets its score just after its start.
    return view === "" && args.length === 0 && !findProgram(path) ? runtime : { name, path };
  };
}
