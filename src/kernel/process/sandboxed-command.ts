/** Runs a program of the host, such as `cp` or `tar`, in the sandbox, on a tree that a container may be changing. */
import { siblingProgram } from "../../base/process/subprocess-job.ts";

/** The program's working directory. It shows the source read-only. */
export const SANDBOX_SOURCE = "/source";
export const SANDBOX_TARGET = "/target";

/** Returns a command line that runs `command` with only these directories and the host's programs in view. */
export function sandboxedCommand(command: readonly string[], source: string, target = ""): [string, ...string[]] {
  return [process.execPath, siblingProgram(import.meta.url, "sandbox-child"), source, target, ...command];
}

/**
 * A `cp` command that keeps owners, times, hard links, devices and holes, and fails rather than drop an extended
 * attribute.
 */
export const exactCopyCommand = [
  "cp",
  "--archive",
  "--preserve=xattr",
  "--reflink=auto",
  "--no-target-directory",
] as const;

/** Returns a command line that copies the directory `source` onto the existing directory `target`. */
export const sandboxedCopy = (source: string, target: string): [string, ...string[]] =>
  sandboxedCommand([...exactCopyCommand, SANDBOX_SOURCE, SANDBOX_TARGET], source, target);
