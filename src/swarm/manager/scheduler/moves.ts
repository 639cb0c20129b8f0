/** Reports a slot that moves away from its local volumes: nothing else would tell the user that its data is missing. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { storageName, storageOf } from "../../storage.ts";
import type { Reader } from "../../store/memory.ts";
import { byAge } from "../orchestrator/task.ts";
import { stateOf } from "../tasks.ts";

const localVolumes = (task: Task): string[] =>
  storageOf(task).flatMap(({ source, writable, isLocalVolume }) => (writable && isLocalVolume ? source : []));

/** The newest of a slot's tasks that was started on a node. */
export const lastStarted = (slot: readonly Task[]): Task | undefined =>
  slot
    .filter((task) => task.nodeId !== "" && stateOf(task) >= TaskState.STARTING && stateOf(task) !== TaskState.REJECTED)
    .sort(byAge)
    .at(-1);

/** What to report when `task` follows `previous` on the node `nodeId`; "" if no data is left behind. */
export function moveWarning(previous: Task | undefined, task: Task, nodeId: string, view: Reader): string {
  if (!previous || nodeId === "" || previous.nodeId === nodeId) return "";
  const mounted = localVolumes(task);
  const left = localVolumes(previous).filter((source) => mounted.includes(source));
  if (left.length === 0) return "";
  const nameOf = (id: string) => view.get("node", id)?.description?.hostname || id;
  const volumes = left.map(storageName).join(" and ");
  return `data left on ${nameOf(previous.nodeId)} in ${volumes}: the task on ${nameOf(nodeId)} does not have it`;
}
