/** Finds this host's processes in /proc, and runs the system's programs. */
import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync, readlinkSync, statSync } from "node:fs";
import { basename } from "node:path";
import { SkeinError } from "../../base/errors.ts";
import { type ProcessRef, processesWhere } from "../../base/process/process.ts";

/**
 * Runs a program and returns its output. Throws with its error output. The program survives a closed terminal, but not
 * this process: a copy must not continue while the next command repeats it.
 */
export function executeProgram(command: readonly [string, ...string[]], input?: string): string {
  const args = ["setpriv", "--pdeathsig=KILL", "--", ...command];
  const { status, stdout, stderr, error } = spawnSync("setsid", args, { encoding: "utf8", maxBuffer: 2 ** 28, input });
  if (status === 0) return stdout;
  throw new SkeinError("internal", `${command.join(" ")}: ${stderr?.trim() || error?.message || "failed"}`);
}

export const systemctl = (...args: string[]): string => executeProgram(["systemctl", "--quiet", ...args]);

/** Reads a NUL-separated list such as `cmdline`. */
export const readNulSeparated = (path: string): string[] => readFileSync(path, "utf8").split("\0").slice(0, -1);

/**
 * Whether root runs a dockerd program in this process's root directory and namespaces. A process chooses its own
 * command line, and a container its own paths, but neither can choose these.
 */
function isHostDockerd(dir: string): boolean {
  const isShared = (link: string) => {
    const theirs = statSync(`${dir}/${link}`, { throwIfNoEntry: false });
    const ours = statSync(`/proc/self/${link}`, { throwIfNoEntry: false });
    return theirs?.dev === ours?.dev && theirs?.ino === ours?.ino;
  };
  return (
    basename(readlinkSync(`${dir}/exe`)).startsWith("dockerd") &&
    /^Uid:(\t0){4}$/m.test(readFileSync(`${dir}/status`, "utf8")) &&
    ["root", "ns/user", "ns/net"].every(isShared)
  );
}

/**
 * The dockerd that has files open below `root`, or that runs `command` and may not have opened any yet. It must share
 * this process's network namespace, which excludes Docker in a container, rootless Docker and lab hosts: their kernel
 * state is not the one that this process would change.
 */
export function dockerdOf(root: string, command?: readonly string[]): ProcessRef | undefined {
  const opens = (link: string) => {
    try {
      return readlinkSync(link).startsWith(`${root}/`);
    } catch {
      return false;
    }
  };
  return processesWhere(
    (dir) =>
      basename(readNulSeparated(`${dir}/cmdline`)[0] ?? "") === "dockerd" &&
      isHostDockerd(dir) &&
      // `command` has the program's real path, and the process may have been started by another name.
      (readNulSeparated(`${dir}/cmdline`).slice(1).join("\0") === command?.slice(1).join("\0") ||
        readdirSync(`${dir}/fd`).some((fd) => opens(`${dir}/fd/${fd}`))),
  )[0];
}

/** The processes of these containers. Every cgroup driver of both engines puts the id into the cgroup's name. */
export function processesOf(containers: ReadonlySet<string>): ProcessRef[] {
  return processesWhere((dir) =>
    (readFileSync(`${dir}/cgroup`, "utf8").match(/[0-9a-f]{64}/g) ?? []).some((id) => containers.has(id)),
  );
}
