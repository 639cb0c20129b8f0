/** The pid file, which the running daemon holds locked. */
import { chmodSync, mkdirSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { conflict } from "../base/errors.ts";
import { isAlive } from "../base/process/process.ts";
import { holderOf, lockFile } from "../kernel/lock.ts";

/** Locks and writes the pid file; throws if another daemon holds it. Disposing removes the file. */
export function takePidfile(path: string): Disposable {
  mkdirSync(dirname(path), { recursive: true, mode: 0o711 });
  const before = holderOf(path);
  const lock = lockFile(path);
  // Version 0.1.0 held no lock. It also wrote its start time, which `kill $(cat FILE)` mistook for a second pid.
  const [pid, startTime] = before.split(/\s+/);
  if (!lock || (startTime !== undefined && isAlive({ pid: Number(pid), startTime }))) {
    lock?.[Symbol.dispose]();
    throw conflict(`another skeind (pid ${pid || "unknown"}) is running with ${path}`);
  }
  chmodSync(path, 0o644);
  // Readers from version 0.1.0 need the trailing space to find the end of the number.
  lock.write(`${process.pid} \n`);
  return {
    [Symbol.dispose]() {
      rmSync(path, { force: true });
      lock[Symbol.dispose]();
    },
  };
}
