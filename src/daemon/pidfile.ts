/** The pid file, which the running daemon holds locked. */
import { chmodSync, mkdirSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { conflict } from "../base/errors.ts";
import { holderOf, lockFile } from "../kernel/lock.ts";

/** Locks and writes the pid file; throws if another daemon holds it. Disposing removes the file. */
export function takePidfile(path: string): Disposable {
  mkdirSync(dirname(path), { recursive: true, mode: 0o711 });
  const lock = lockFile(path);
  if (!lock) throw conflict(`another skeind (pid ${holderOf(path) || "unknown"}) is running with ${path}`);
  chmodSync(path, 0o644);
  // Scripts may split the file at the space, as its released format allows.
  lock.write(`${process.pid} \n`);
  return {
    [Symbol.dispose]() {
      rmSync(path, { force: true });
      lock[Symbol.dispose]();
    },
  };
}
