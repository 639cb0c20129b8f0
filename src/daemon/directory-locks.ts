/**
 * One data root, one engine, one run directory. Both directories are locked before anything in them is touched, for as long
 * as the daemon lives; what outlived an earlier daemon is left to the one that can reach it.
 */
import { join } from "node:path";
import { conflict } from "../base/errors.ts";
import { LOCK } from "../engine/data-root.ts";
import { type FileLock, holderOf, lockFile } from "../kernel/lock.ts";
import { type RuntimeDirectories, strayOf } from "./previous-runtime.ts";

/** Throws, and names who is in the way, when these directories cannot be had alone. Both must be there. */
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
  const words = `pid ${process.pid}, --data-root ${places.dataRoot}, --run-dir ${places.runDir}\n`;
  data.write(words);
  run.write(words);
  return undo.move();
}

function take(what: string, dir: string): FileLock {
  const path = join(dir, LOCK);
  const lock = lockFile(path);
  if (!lock) throw conflict(`the ${what} ${dir} is in use by another skeind (${holderOf(path) || "unknown"})`);
  return lock;
}
