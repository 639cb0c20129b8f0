/**
 * The tasks that were assigned to this node, on disk: a worker that restarts without managers keeps what it
 * runs. One file per task (the `Task` message with its status), so that a status change writes one small file.
 *
 * Files are replaced whole, but not forced to the platter: after a crash of the daemon everything is there; after a
 * power failure the containers are gone with whatever was not written, and a task that is taken up in an older state
 * only finds again what it did. A burst of tasks would otherwise spend its time in fsync.
 */
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { replaceFile, TEMPORARY_SUFFIX } from "../../base/storage/file.ts";

export interface StoredTask {
  readonly task: Task;
  /** No longer assigned; what it left on this host is not yet removed. */
  readonly removing: boolean;
}

export interface TaskDb {
  load(): StoredTask[];
  /** Ids of tasks whose files `load` could not read, until they are written anew or deleted. */
  unread(): string[];
  /** Throws when there is no room for it; what was there before stays. */
  put(task: Task, removing?: boolean): void;
  delete(id: string): void;
}

const ASSIGNED = ".task";
const REMOVING = ".removing";
/** Earlier versions named their temporary files with this suffix. */
const LEGACY_TEMPORARY = ".new";

/** Tasks in `dir`; files that cannot be read are logged and left. */
export function openTaskDb(dir: string, log: Logger): TaskDb {
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const path = (id: string, suffix: string) => join(dir, `${id}${suffix}`);
  const unread = new Set<string>();
  const drop = (name: string) => {
    try {
      removeTree(join(dir, name));
    } catch (error) {
      log.warn("the file of a task stays", { file: name, error });
    }
  };
  return {
    load() {
      const found: StoredTask[] = [];
      for (const name of readdirSync(dir).sort()) {
        if (name.endsWith(TEMPORARY_SUFFIX) || name.endsWith(LEGACY_TEMPORARY)) drop(name);
        if (!name.endsWith(ASSIGNED) && !name.endsWith(REMOVING)) continue;
        try {
          const task = fromBinary(TaskSchema, readFileSync(join(dir, name)));
          if (`${task.id}${ASSIGNED}` !== name && `${task.id}${REMOVING}` !== name) throw new Error("not this task");
          found.push({ task, removing: name.endsWith(REMOVING) });
        } catch (error) {
          log.error("a stored task is not readable: its container stays until the managers tell of it", {
            file: name,
            error,
          });
          unread.add(name.replace(/\.\w+$/, ""));
        }
      }
      return found;
    },
    unread: () => [...unread],
    put(task, gone = false) {
      replaceFile(path(task.id, gone ? REMOVING : ASSIGNED), toBinary(TaskSchema, task));
      unread.delete(task.id);
      if (gone) drop(`${task.id}${ASSIGNED}`);
    },
    delete(id) {
      unread.delete(id);
      drop(`${id}${ASSIGNED}`);
      drop(`${id}${REMOVING}`);
    },
  };
}
