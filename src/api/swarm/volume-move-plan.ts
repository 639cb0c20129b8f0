/**
 * Previews the move of a slot's volumes to another node, and collects the reasons to refuse it. It combines the checks
 * of the swarm's store (`previewVolumeMove`) with checks that query the source and the target node.
 */
import type { Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf } from "../../base/errors.ts";
import { shellWord } from "../../base/quoting.ts";
import { formatSize } from "../../base/size.ts";
import {
  missingFileProblems,
  nestedRefusal,
  nestedText,
  nestedVolumesOf,
  startProblems,
} from "../../swarm/manager/deciding/volumes/moves/preflight.ts";
import { slotKey } from "../../swarm/manager/deciding/records/move.ts";
import { checkBeforeCopy } from "../../swarm/manager/deciding/volumes/pins/start-checks.ts";
import { canCheck } from "../../swarm/manager/deciding/plan/fetching/fetch-rules.ts";
import { isDesiredRunning, isLost, isOnNode } from "../../swarm/manager/common/tasks.ts";
import { hasFeature } from "../../swarm/specs/features.ts";
import { nameOf, nodeNameById, nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { MoveNodes, StoredMovePlan } from "../../swarm/volumes/move-status.ts";
import type { MoveRefusal, VolumeMovePlan } from "../../swarm/volumes/move-views.ts";
import type { NodeSurvey, VolumeSurvey } from "../../swarm/volumes/transfers.ts";

/** Extra space that the target needs, for data written during the copy and for its file system's overhead. */
const SPARE_SHARE = 0.05;
const SPARE_BYTES = 16 << 20;

interface MoveRequest {
  readonly service: Service;
  readonly slot: bigint;
  readonly target: Node | undefined;
  readonly discardNested: boolean;
}

interface Findings {
  readonly survey?: NodeSurvey;
  readonly refusals: readonly MoveRefusal[];
}

const refusal = (reason: string, ...commands: string[]): MoveRefusal => ({ reason, commands });

/**
 * Queries a node about the volumes, and lets `judge` turn the result into refusals. A node that is down or cannot move
 * volumes is skipped, because the store's checks already refuse it.
 */
async function inspect(
  nodes: MoveNodes,
  node: Node | undefined,
  volumes: readonly string[],
  measure: boolean,
  judge: (survey: NodeSurvey, name: string) => MoveRefusal[],
): Promise<Findings> {
  if (!node || volumes.length === 0 || isLost(node) || !hasFeature(node, "volume-move")) return { refusals: [] };
  try {
    const survey = await nodes.transfers(node.id).survey(volumes, { measure });
    return { survey, refusals: judge(survey, nodeNameOf(node)) };
  } catch (error) {
    return { refusals: [refusal(`failed to inspect the volumes on ${nodeNameOf(node)}: ${messageOf(error)}`)] };
  }
}

const unfinished = (volume: string, node: string) =>
  refusal(`an earlier move of volume ${volume} has not ended on ${node}`);

function judgeSource(control: ControlApi, volume: VolumeSurvey, node: string): MoveRefusal[] {
  const { name, state } = volume;
  if (state === "missing") return [refusal(`volume ${name} is missing on ${node}`)];
  if (state === "tombstone") return [refusal(`volume ${name} has moved away from ${node} already`)];
  if (state === "sealed") return [unfinished(name, node)];
  // Find the containers that the store's checks cannot see: standalone containers, and running tasks that the managers
  // do not expect on this node.
  const others = volume.users.filter(({ taskId, isRunning }) => {
    const task = control.task(taskId);
    return taskId === "" || (isRunning && !(task && isOnNode(task) && control.service(task.serviceId)));
  });
  return [
    ...volume.obstacles.map((obstacle) => refusal(obstacle)),
    ...others.map(({ container }) =>
      refusal(
        `container ${container} also uses volume ${name}`,
        `docker rm --force ${shellWord(container)}  # on ${shellWord(node)}`,
      ),
    ),
  ];
}

function judgeTarget({ freeBytes, volumes }: NodeSurvey, node: string, bytes: number): MoveRefusal[] {
  const needed = Math.ceil(bytes * (1 + SPARE_SHARE)) + SPARE_BYTES;
  const refusals = volumes.flatMap(({ name, state }) => {
    if (state === "sealed") return unfinished(name, node);
    if (state !== "present") return [];
    return refusal(
      `${node} already has a volume ${name}, which may have data that exists nowhere else: choose another node`,
    );
  });
  if (freeBytes >= needed) return refusals;
  return [...refusals, refusal(`${node} has ${formatSize(freeBytes)} free, and needs ${formatSize(needed)}`)];
}

async function checkStart(nodes: MoveNodes, node: Node, { restarts, volumes }: StoredMovePlan): Promise<MoveRefusal[]> {
  if (!canCheck(node)) return [];
  try {
    const problems = await startProblems(nodes.caller(node.id), node, restarts, { fetch: false, incoming: volumes });
    return problems.map((problem) => refusal(problem));
  } catch (error) {
    return [refusal(`failed to check the tasks on ${nodeNameOf(node)}: ${messageOf(error)}`)];
  }
}

async function checkSourceFiles(control: ControlApi, nodes: MoveNodes, plan: StoredMovePlan): Promise<MoveRefusal[]> {
  const source = control.node(plan.sourceNodeId);
  if (!canCheck(source)) return [];
  const check = checkBeforeCopy(plan.volumes, source.id, control.pins(), control.services());
  try {
    return (await missingFileProblems(nodes.caller(source.id), source, check)).map((problem) => refusal(problem));
  } catch (error) {
    return [refusal(`failed to check the files on ${nodeNameOf(source)}: ${messageOf(error)}`)];
  }
}

async function inspectNested(control: ControlApi, nodes: MoveNodes, plan: StoredMovePlan, hasConsent: boolean) {
  const source = control.node(plan.sourceNodeId);
  if (!canCheck(source)) return { volumes: [], refusals: [] };
  const restarting = (id: string) => {
    const task = control.task(id);
    return task && plan.restarts.find((next) => slotKey(next) === slotKey(task));
  };
  try {
    const volumes = await nestedVolumesOf(nodes.caller(source.id), restarting, (id) => control.service(id));
    return { volumes, refusals: hasConsent ? [] : volumes.map((volume) => refusal(nestedRefusal(volume))) };
  } catch (error) {
    const reason = `failed to look for nested volumes on ${nodeNameOf(source)}: ${messageOf(error)}`;
    return { volumes: [], refusals: hasConsent ? [] : [refusal(reason)] };
  }
}

/** The other nodes, those with the fewest tasks first. */
function candidates(control: ControlApi, sourceNodeId: string): Node[] {
  const tasks = Map.groupBy(control.tasks().filter(isDesiredRunning), ({ nodeId }) => nodeId);
  const load = ({ id }: Node) => tasks.get(id)?.length ?? 0;
  const others = control.nodes().filter(({ id }) => id !== sourceNodeId);
  return others.sort((a, b) => load(a) - load(b) || nodeNameOf(a).localeCompare(nodeNameOf(b)));
}

/** Returns the plan of a move. Without a `target`, it chooses the least loaded node that passes all checks. */
export async function previewMove(
  control: ControlApi,
  nodes: MoveNodes,
  { service, slot, target, discardNested }: MoveRequest,
): Promise<VolumeMovePlan> {
  const planFor = (nodeId: string) => control.previewVolumeMove(service.id, slot, nodeId);
  const general = planFor("");
  const { sourceNodeId, volumes } = general;
  const source = await inspect(nodes, control.node(sourceNodeId), volumes, true, (survey, name) =>
    survey.volumes.flatMap((volume) => judgeSource(control, volume, name)),
  );
  const sourceRefusals = source.refusals.length > 0 ? source.refusals : await checkSourceFiles(control, nodes, general);
  const sizes = volumes.map((name) => {
    const found = source.survey?.volumes.find((volume) => volume.name === name);
    return { name, ...(found && { bytes: found.bytes, files: found.files }) };
  });
  const bytes = sizes.reduce((sum, volume) => sum + (volume.bytes ?? 0), 0);
  const nested = await inspectNested(control, nodes, general, discardNested);
  const documentOf = (plan: StoredMovePlan, node: Node | undefined, found: Findings): VolumeMovePlan => ({
    service: nameOf(service),
    slot: Number(slot),
    from: nodeNameById(control, sourceNodeId),
    to: nodeNameOf(node),
    toId: node?.id ?? "",
    volumes: sizes,
    ...(found.survey && { freeBytes: found.survey.freeBytes }),
    restarts: plan.restarts.map((task) => `${task.serviceAnnotations?.name}.${task.slot}`),
    refusals: [...plan.refusals, ...sourceRefusals, ...nested.refusals, ...found.refusals],
    warnings: [...plan.warnings, ...(discardNested ? nested.volumes.map(nestedText) : [])],
    ...(nested.volumes.length > 0 && { nestedVolumes: nested.volumes }),
  });
  const inspectTarget = async (node: Node, plan: StoredMovePlan): Promise<Findings> => {
    if (node.id === sourceNodeId) return { refusals: [] };
    const found = await inspect(nodes, node, volumes, false, (survey, name) => judgeTarget(survey, name, bytes));
    // `checkStart` sends the tasks with their environment variables, which a node excluded by constraints must not see.
    if (plan.refusals.length > 0) return found;
    return { ...found, refusals: [...found.refusals, ...(await checkStart(nodes, node, plan))] };
  };
  if (target) {
    const plan = planFor(target.id);
    return documentOf(plan, target, await inspectTarget(target, plan));
  }
  if (general.refusals.length + sourceRefusals.length > 0) return documentOf(general, undefined, { refusals: [] });
  const unsuitable: MoveRefusal[] = [];
  for (const node of candidates(control, sourceNodeId)) {
    const plan = planFor(node.id);
    const found = plan.refusals.length > 0 ? plan : await inspectTarget(node, plan);
    if (found.refusals.length === 0) return documentOf(plan, node, found);
    unsuitable.push(...found.refusals);
  }
  const refusals = [refusal(`no other node can take ${nameOf(service)}.${slot}`), ...unsuitable.slice(0, 10)];
  return documentOf(general, undefined, { refusals });
}
