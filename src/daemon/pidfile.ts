/** One daemon per pid file: it names, and is locked by, the one that lives. */
import { chmodSync, mkdirSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { conflict } from "../base/errors.ts";
import { isAlive } from "../base/process/process.ts";
import { holderOf, lockFile } from "../kernel/lock.ts";

/** Takes the pid file; throws when the process it names lives. The returned disposer removes it. */
export function takePidfile(path: string): Disposable {
  mkdirSync(dirname(path), { recursive: true, mode: 0o711 });
  const before = holderOf(path);
  const lock = lockFile(path);
  // Version 0.1.0 held no lock and wrote when it was started, too, which `kill $(cat FILE)` took for another process.
  const [pid, startTime] = before.split(/\s+/);
  if (!lock || (startTime !== undefined && isAlive({ pid: Number(pid), startTime }))) {
    lock?.[Symbol.dispose]();
    throw conflict(`another skeind (pid ${pid || "unknown"}) is running with ${path}`);
  }
  chmodSync(path, 0o644);
  // With the space of version 0.1.0, by which its readers find the end of the number.
  lock.write(`${process.pid} \n`);
  return {
    [Symbol.dispose]() {
      rmSync(path, { force: true });
      lock[Symbol.dispose]();
    },
  };
}
