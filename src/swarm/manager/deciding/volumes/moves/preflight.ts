/**
 * The checks that nodes run before a volume move, a backup or a restore stops any task. Nodes of older versions are
 * skipped.
 */
import {
  type Node,
  type Service,
  type StartCheck,
  type Task,
  type VolumeMove,
  VolumeMove_Kind,
} from "#proto/docker/swarmkit/objects_pb.js";
import { labelValue } from "../../../../../base/labels/values.ts";
import { hasFeature } from "../../../../specs/features.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { MoveNodes } from "../../../../volumes/move-status.ts";
import type { NestedVolumeView } from "../../../../volumes/move-views.ts";
import { checkCalls, missingFilesCall, type TaskCheck } from "../../../../calls/check-calls.ts";
import { keepsVolumeAt, storageName } from "../../../../volumes/storage.ts";
import { canCheck } from "../../plan/fetching/fetch-rules.ts";
import { stays } from "../../records/pinned.ts";
import { allPins } from "../../records/volume.ts";
import { checkBeforeCopy } from "../pins/start-checks.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { isJobTask, isReinstate, usersOf } from "../../records/move.ts";
import type { NodeCaller } from "../../../../calls/node-call.ts";

const slotName = ({ serviceAnnotations, slot, jobIteration }: Task): string =>
  jobIteration ? `job ${serviceAnnotations?.name}` : `${serviceAnnotations?.name}.${slot}`;

export async function startProblems(ask: NodeCaller, node: Node, tasks: readonly Task[], options: TaskCheck) {
  const problems: string[] = [];
  for (const task of tasks) {
    const found = await ask(checkCalls.task, { task: { ...task, nodeId: node.id }, ...options });
    problems.push(...found.map((problem) => `${slotName(task)} cannot start on ${nodeNameOf(node)}: ${problem}`));
  }
  return problems;
}

/** Says which of the volumes that would be copied have lost their files. */
export async function missingFileProblems(ask: NodeCaller, node: Node, check: StartCheck): Promise<string[]> {
  if (check.directories.length === 0 || !hasFeature(node, "start-check")) return [];
  const problems = await ask(missingFilesCall, { check });
  return problems.map((problem) => `on ${nodeNameOf(node)}, ${problem}: mount its disk or restore the files`);
}

/** The start check before an update. The new task has no ports yet, so it does not conflict with its predecessor's. */
export const updateCheck = (nodes: MoveNodes) => (nodeId: string, task: Task, signal: AbortSignal) =>
  nodes.caller(nodeId, signal)(checkCalls.task, { task, fetch: false, incoming: [] });

/**
 * Lists the anonymous volumes, nested with a task's mounts, whose files a restart would lose. `restarting` looks up a
 * task by ID, and returns it only if it would be stopped.
 */
export async function nestedVolumesOf(
  ask: NodeCaller,
  restarting: (id: string) => Task | undefined,
  findService: (id: string) => Service | undefined,
): Promise<NestedVolumeView[]> {
  return (await ask(checkCalls.nestedVolumes, {})).flatMap(({ taskId, isAboveMount, ...nested }) => {
    const task = restarting(taskId);
    const service = task && findService(task.serviceId);
    if (isAboveMount && !(service && stays(service))) return [];
    return task && !keepsVolumeAt(task, nested.path) ? { task: slotName(task), ...nested } : [];
  });
}

export const nestedText = ({ task, path, parent }: NestedVolumeView): string =>
  `${task} has written to ${path}, which is an anonymous volume of its image and not part of ${storageName(parent)}: a restart loses those files`;

export const nestedRefusal = (nested: NestedVolumeView, consent = "use --discard-nested"): string =>
  `${nestedText(nested)}. 'skein doctor' says how to keep them; to continue without them, ${consent}`;

export interface MovePreflight {
  readonly move: VolumeMove;
  /** The tasks that will start on the target, from `tasksToPrepare`. */
  readonly tasks: readonly Task[];
  readonly view: Reader;
  readonly nodes: MoveNodes;
  readonly signal: AbortSignal;
}

/**
 * Why the move must be aborted, if it must. This runs at the beginning and again just before tasks are stopped, because
 * a copy or a restore can take hours.
 */
export async function preflightObstacle(preflight: MovePreflight): Promise<string | undefined> {
  return (
    (await startObstacle(preflight)) ??
    (await emptySource(preflight)) ??
    (await emptyRestore(preflight)) ??
    (await nestedObstacle(preflight))
  );
}

/**
 * Fetches the images on the target, and checks that the tasks can start there. A restore job needs no check, because it
 * runs before anything stops.
 */
async function startObstacle({ move, tasks, view, nodes, signal }: MovePreflight): Promise<string | undefined> {
  const target = view.get("node", move.targetNodeId);
  // In a restore on the same node, the running tasks occupy their host ports, so a check would wrongly fail.
  const isInPlace = isReinstate(move) && move.sourceNodeId === move.targetNodeId;
  if (!canCheck(target) || move.kind === VolumeMove_Kind.REPLACE || isInPlace) {
    for (const task of move.pass === 0 ? tasks : []) await nodes.fetchImage(move.targetNodeId, task, signal);
    return undefined;
  }
  const options = { fetch: true, incoming: move.volumes };
  return (await startProblems(nodes.caller(target.id, signal), target, tasks, options)).join("; ") || undefined;
}

/**
 * Checks that the source's volumes have not lost their files. A restore is exempt, because it is the remedy for that.
 */
async function emptySource({ move, view, nodes, signal }: MovePreflight): Promise<string | undefined> {
  const source = view.get("node", move.sourceNodeId);
  if (move.kind === VolumeMove_Kind.REPLACE || isReinstate(move) || !canCheck(source)) return undefined;
  const check = checkBeforeCopy(move.volumes, source.id, allPins(view), view.all("service"));
  return (await missingFileProblems(nodes.caller(source.id, signal), source, check)).join("; ") || undefined;
}

async function emptyRestore({ move, tasks: [job], view, nodes, signal }: MovePreflight): Promise<string | undefined> {
  const node = view.get("node", move.targetNodeId);
  if (move.kind !== VolumeMove_Kind.REPLACE || move.pass === 0 || !canCheck(node)) return undefined;
  if (labelValue(job?.serviceAnnotations?.labels, "skein.volume.empty") === "allow") return undefined;
  const emptied = await nodes.caller(node.id, signal)(checkCalls.emptied, move);
  if (emptied.length === 0) return undefined;
  return `the job wrote no file to volume ${emptied.join(", ")}, so nothing was replaced; a job that means to empty it needs the label skein.volume.empty=allow`;
}

async function nestedObstacle({ move, view, nodes, signal }: MovePreflight): Promise<string | undefined> {
  const source = view.get("node", move.sourceNodeId);
  const job = view.get("task", move.jobTaskId);
  const hasConsent =
    move.discardNested || labelValue(job?.serviceAnnotations?.labels, "skein.volume.nested") === "discard";
  if (hasConsent || !canCheck(source)) return undefined;
  const restarting = (id: string) =>
    usersOf(move, view).find((task) => task.id === id && isDesiredRunning(task) && !isJobTask(task, view));
  const [nested] = await nestedVolumesOf(nodes.caller(source.id, signal), restarting, (id) => view.get("service", id));
  return nested && nestedRefusal(nested, job && "give the job the label skein.volume.nested=discard");
}
