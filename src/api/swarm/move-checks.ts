/** What managers ask of a node before they stop a task for its volumes. `swarm/volumes/node-checks.ts` has the contract. */
import { fromBinary } from "@bufbuild/protobuf";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid, unavailable } from "../../base/errors.ts";
import type { HostExecutor } from "../../engine/swarm/executor.ts";
import type { Engine } from "../../engine/types.ts";
import { taskCheckRequest } from "../../swarm/volumes/node-checks.ts";
import { transferRequests } from "../../swarm/volumes/remote-transfers.ts";
import { json } from "../http/reply.ts";
import { type ApiRoute, remoteRoute } from "../http/router.ts";
import { bodyOf } from "./volume-transfer.ts";

export type TaskChecker = Pick<HostExecutor, "checkTask">;

function taskOf(encoded: string): Task {
  try {
    return fromBinary(TaskSchema, Buffer.from(encoded, "base64"));
  } catch {
    throw invalid("task must be a Task message in base64");
  }
}

export function moveCheckRoutes(engine: Engine, executor: TaskChecker | undefined): ApiRoute[] {
  return [
    // Why a task could not start on this node. It runs no process and creates no volume.
    remoteRoute("POST", "/skein/v1/transfers/check-task", async (request) => {
      const { task, ...options } = await bodyOf(request, taskCheckRequest);
      if (!executor) throw unavailable("this engine runs no tasks");
      return json(await executor.checkTask(taskOf(task), options, request.signal));
    }),
    // The anonymous volumes below other mounts that this node's running tasks have written to.
    remoteRoute("GET", "/skein/v1/transfers/nested-volumes", async () => json(await engine.containers.nestedVolumes())),
    // The volumes that a restore would empty, because its job has written no file.
    remoteRoute("POST", "/skein/v1/transfers/emptied", async (request) =>
      json(await engine.transfers.emptied(await bodyOf(request, transferRequests.seal))),
    ),
  ];
}
