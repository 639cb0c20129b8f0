/** Where the threads of a process are, as the kernel sees it: all that one can tell of a process that answers nothing. */
import { readdirSync, readFileSync } from "node:fs";
import { childrenOf } from "../../src/base/process/process.ts";

function read(path: string): string {
  try {
    return readFileSync(path, "utf8").trim();
  } catch {
    return "";
  }
}

/** The child of this process that has that argument. */
export const childWith = (argument: string): number | undefined =>
  childrenOf(process.pid).find((pid) => read(`/proc/${pid}/cmdline`).split("\0").includes(argument));

/** A line for each kind of thread, the main one first: name, state, number of the system call, and where it waits. */
export function threadsOf(pid: number): string[] {
  const lines = readdirSync(`/proc/${pid}/task`)
    .toSorted((a, b) => Number(Number(b) === pid) - Number(Number(a) === pid))
    .map((thread) => {
      const of = (file: string) => read(`/proc/${pid}/task/${thread}/${file}`);
      const state = /^State:\t(\S)/m.exec(of("status"))?.[1];
      return `${of("comm")} ${state}, call ${of("syscall").split(" ")[0]}, in ${of("wchan")}`;
    });
  return [...new Set(lines)];
}
