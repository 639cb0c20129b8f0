/**
 * Locks the data root and the run directory for the daemon's lifetime, before anything in them is touched. Also refuses
 * to start if processes of an earlier daemon use only one of the two directories.
 */
import { join } from "node:path";
import { conflict } from "../base/errors.ts";
import { LOCK } from "../engine/data-root.ts";
import { type FileLock, holderOf, lockFile } from "../kernel/lock.ts";
import { type RuntimeDirectories, strayOf } from "./previous-runtime.ts";

/** Throws, naming the conflicting process, if the directories cannot be locked. Both must exist. */
export function claim(places: RuntimeDirectories): Disposable {
  using undo = new DisposableStack();
  const data = undo.use(take("data root", places.dataRoot));
  const run = undo.use(take("run directory", places.runDir));
  const stray = strayOf(places);
  if (stray) {
    throw conflict(
      `containers of --data-root ${stray.dataRoot} are still under --run-dir ${stray.runDir} (pid ${stray.pid}): ` +
        "start skeind with both of these, stop the containers and then skeind; other directories can be used afterwards",
    );
  }
  const holder = `pid ${process.pid}, --data-root ${places.dataRoot}, --run-dir ${places.runDir}\n`;
  data.write(holder);
  run.write(holder);
  return undo.move();
}

function take(what: string, dir: string): FileLock {
  const path = join(dir, LOCK);
  const lock = lockFile(path);
  if (!lock) throw conflict(`the ${what} ${dir} is in use by another skeind (${holderOf(path) || "unknown"})`);
  return lock;
}
