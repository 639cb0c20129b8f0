/**
 * Host processes, identified by pid and start time, so that a process that reuses a pid is never mistaken for the
 * original or signalled.
 */
import { type ChildProcess, type SpawnOptions, spawn } from "node:child_process";
import { closeSync, openSync, readdirSync, readFileSync } from "node:fs";
import { type Clock, systemClock } from "../time/clock.ts";
import { pollUntil } from "../time/repeat.ts";
import { errnoOf, SkeinError } from "../errors.ts";
import { readText } from "../storage/file.ts";

export interface ProcessRef {
  readonly pid: number;
  /** Clock ticks since boot. */
  readonly startTime: string;
}

/** The fields of /proc/<pid>/stat from the third on: state first, number of threads at 17, start time at 19. */
function statFields(pid: number): string[] | undefined {
  try {
    const text = readFileSync(`/proc/${pid}/stat`, "utf8");
    return text.slice(text.lastIndexOf(")") + 2).split(" ");
  } catch {
    return undefined;
  }
}

/** Returns undefined if the process does not exist, or if all of its threads have exited. */
export function processRef(pid: number): ProcessRef | undefined {
  const fields = statFields(pid);
  if (!fields) return undefined;
  // The state is the main thread's. Until the other threads have exited too, the process keeps its locks and sockets.
  const hasExited = fields[0] === "X" || (fields[0] === "Z" && Number(fields[17]) <= 1);
  return hasExited ? undefined : { pid, startTime: fields[19] ?? "" };
}

/**
 * Lists the processes that satisfy `matches`, which gets each process's directory in /proc. A process that exits while
 * it is examined is left out.
 */
export function processesWhere(matches: (dir: string) => boolean): ProcessRef[] {
  return readdirSync("/proc").flatMap((name) => {
    try {
      return (/^\d+$/.test(name) && matches(`/proc/${name}`) && processRef(Number(name))) || [];
    } catch {
      return [];
    }
  });
}

export function isAlive(ref: ProcessRef | undefined): boolean {
  return ref !== undefined && processRef(ref.pid)?.startTime === ref.startTime;
}

/** Whether the process is stopped by a signal such as SIGSTOP. */
export const isStopped = (ref: ProcessRef): boolean => statFields(ref.pid)?.[0] === "T";

/** Whether any thread of the process is running, waiting for a CPU or waiting for the disk. */
export function isBusy(pid: number): boolean {
  try {
    return readdirSync(`/proc/${pid}/task`).some((thread) => /^[RD]$/.test(statFields(Number(thread))?.[0] ?? ""));
  } catch {
    return false;
  }
}

/** Sends a signal unless the process has exited or its pid was reused. */
export function signal(ref: ProcessRef, name: NodeJS.Signals): void {
  if (!isAlive(ref)) return;
  try {
    process.kill(ref.pid, name);
  } catch (error) {
    if (errnoOf(error) !== "ESRCH") throw error;
  }
}

/** Sends a signal and waits for the process to exit. Returns false on timeout. */
export async function terminate(
  ref: ProcessRef,
  name: NodeJS.Signals,
  timeoutMs: number,
  clock: Clock = systemClock,
): Promise<boolean> {
  signal(ref, name);
  return pollUntil(() => !isAlive(ref), { clock, delayMs: 10, timeoutMs });
}

export function parentOf(pid: number): number | undefined {
  const parent = statFields(pid)?.[1];
  return parent === undefined ? undefined : Number(parent);
}

/** Direct children of a process. */
export function childrenOf(pid: number): number[] {
  return readText(`/proc/${pid}/task/${pid}/children`).trim().split(" ").filter(Boolean).map(Number);
}

/** Starts a process that outlives this one, in a session of its own; its output is appended to a file. */
export function spawnDetached(
  command: readonly string[],
  logFile: string,
  options: SpawnOptions = {},
  logMode = 0o600,
): ChildProcess {
  const [file, ...args] = command;
  if (!file) throw new Error("no command");
  const log = openSync(logFile, "a", logMode);
  try {
    const child = spawn(file, args, { ...options, detached: true, stdio: ["ignore", log, log] });
    // Without a listener, a missing program would crash this process.
    child.on("error", () => {});
    child.unref();
    return child;
  } finally {
    closeSync(log);
  }
}

/** Like `spawnDetached`, for a process that is tracked only by pid and start time. */
export function startDetached(command: readonly string[], logFile: string, options: SpawnOptions = {}): ProcessRef {
  const { pid } = spawnDetached(command, logFile, options, 0o640);
  const ref = pid === undefined ? undefined : processRef(pid);
  if (!ref) throw new SkeinError("internal", `failed to start ${command[0]}; see ${logFile}`);
  return ref;
}

/** Sends the signals to those of `pids` that are in the same session as `shell`, if that has a terminal. */
export function signalSession(pids: readonly number[], shell: number, signals: readonly NodeJS.Signals[]): void {
  const [session, terminal = "0"] = statFields(shell)?.slice(3) ?? [];
  if (terminal === "0") return;
  for (const pid of pids.filter((member) => statFields(member)?.[3] === session)) {
    try {
      for (const signal of signals) process.kill(pid, signal);
    } catch {
      // It has exited meanwhile.
    }
  }
}
