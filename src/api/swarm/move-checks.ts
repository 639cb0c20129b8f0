/**
 * The routes with which a manager checks this node before a volume move or a job stops a task.
 * `swarm/calls/check-calls.ts` declares them.
 */
import { unavailable } from "../../base/errors.ts";
import type { HostExecutor } from "../../engine/swarm/executor.ts";
import { examinePinnedFiles } from "../../engine/swarm/start-check.ts";
import type { Engine } from "../../engine/types.ts";
import { checkCalls, missingFilesCall } from "../../swarm/calls/check-calls.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";
import { findVolumesCall } from "../../swarm/calls/search-calls.ts";

export type TaskChecker = Pick<HostExecutor, "checkTask">;

interface CheckedEngine extends Pick<Engine, "findVolumes" | "pinnedDirectories"> {
  readonly containers: Engine["containers"];
  readonly transfers: Pick<Engine["transfers"], "emptied">;
}

export function moveCheckRoutes(engine: CheckedEngine, executor: TaskChecker | undefined): ApiRoute[] {
  return [
    // Why a task could not start on this node. It runs no process and creates no volume.
    nodeRoute(checkCalls.task, ({ task, ...options }, signal) => {
      if (!executor) throw unavailable("this engine runs no tasks");
      return executor.checkTask(task, options, signal);
    }),
    // Lists the anonymous volumes whose files a replacement task would lose: a running task has written to them, and
    // their path is inside another mount or contains an empty pinned volume.
    nodeRoute(checkCalls.nestedVolumes, () => engine.containers.nestedVolumes()),
    // Which of the named volumes this node has, with the size and age of their files.
    nodeRoute(findVolumesCall, ({ names }) => engine.findVolumes(names)),
    // Lists the pinned volumes that had files on this node, and are missing or replaced by an empty directory.
    nodeRoute(missingFilesCall, async ({ check }) => {
      return (await examinePinnedFiles(engine.pinnedDirectories, check.directories)).problems;
    }),
    // The volumes that a restore would empty, because its job has written no file.
    nodeRoute(checkCalls.emptied, (request) => engine.transfers.emptied(request)),
  ];
}
