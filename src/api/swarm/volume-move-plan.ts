/** The preview of a volume move: the store's checks, and those that need the two nodes. */
import type { Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf } from "../../base/errors.ts";
import { formatSize } from "../../base/size.ts";
import { hasFeature } from "../../swarm/specs/features.ts";
import { isDesiredRunning, isLost, isOnNode } from "../../swarm/manager/tasks.ts";
import { nameOf, nodeNameById, nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { MoveNodes, StoredMovePlan } from "../../swarm/volumes/move-status.ts";
import type { MoveRefusal, VolumeMovePlan } from "../../swarm/volumes/move-views.ts";
import { type NodeSurvey, VOLUME_MOVE_FEATURE, type VolumeSurvey } from "../../swarm/volumes/transfers.ts";

/** For what is written during the copy, and for another file system's overhead. */
const SPARE_SHARE = 0.05;
const SPARE_BYTES = 16 << 20;

interface Findings {
  readonly survey?: NodeSurvey;
  readonly refusals: readonly MoveRefusal[];
}

const refusal = (reason: string, ...commands: string[]): MoveRefusal => ({ reason, commands });

/** A node that is down or lacks the feature is not asked: the store's checks have named it. */
async function inspect(
  nodes: MoveNodes,
  node: Node | undefined,
  volumes: readonly string[],
  measure: boolean,
  judge: (survey: NodeSurvey, name: string) => MoveRefusal[],
): Promise<Findings> {
  if (!node || volumes.length === 0 || isLost(node) || !hasFeature(node, VOLUME_MOVE_FEATURE)) return { refusals: [] };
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
  // The store's checks cover the tasks that the managers know to be there.
  const others = volume.users.filter(({ taskId, isRunning }) => {
    const task = control.task(taskId);
    return taskId === "" || (isRunning && !(task && isOnNode(task) && control.service(task.serviceId)));
  });
  return [
    ...volume.obstacles.map((obstacle) => refusal(obstacle)),
    ...others.map(({ container }) =>
      refusal(`container ${container} also uses volume ${name}`, `docker rm --force ${container}  # on ${node}`),
    ),
  ];
}

function judgeTarget({ freeBytes, volumes }: NodeSurvey, node: string, bytes: number): MoveRefusal[] {
  const needed = Math.ceil(bytes * (1 + SPARE_SHARE)) + SPARE_BYTES;
  const refusals = volumes.flatMap(({ name, state }) => {
    if (state === "sealed") return unfinished(name, node);
    const remove = `docker volume rm ${name}  # on ${node}, if its data is not needed`;
    return state === "present" ? refusal(`${node} already has a volume ${name}`, remove) : [];
  });
  if (freeBytes >= needed) return refusals;
  return [...refusals, refusal(`${node} has ${formatSize(freeBytes)} free, and needs ${formatSize(needed)}`)];
}

/** The other nodes, those with the fewest tasks first. */
function candidates(control: ControlApi, sourceNodeId: string): Node[] {
  const tasks = Map.groupBy(control.tasks().filter(isDesiredRunning), ({ nodeId }) => nodeId);
  const load = ({ id }: Node) => tasks.get(id)?.length ?? 0;
  const others = control.nodes().filter(({ id }) => id !== sourceNodeId);
  return others.sort((a, b) => load(a) - load(b) || nodeNameOf(a).localeCompare(nodeNameOf(b)));
}

/** Without a `target`, chooses the first node that has no refusal. */
export async function previewMove(
  control: ControlApi,
  nodes: MoveNodes,
  { service, slot, target }: { service: Service; slot: bigint; target: Node | undefined },
): Promise<VolumeMovePlan> {
  const general = control.previewVolumeMove(service.id, slot, "");
  const { sourceNodeId, volumes } = general;
  const source = await inspect(nodes, control.node(sourceNodeId), volumes, true, (survey, name) =>
    survey.volumes.flatMap((volume) => judgeSource(control, volume, name)),
  );
  const sizes = volumes.map((name) => {
    const found = source.survey?.volumes.find((volume) => volume.name === name);
    return { name, ...(found && { bytes: found.bytes, files: found.files }) };
  });
  const bytes = sizes.reduce((sum, volume) => sum + (volume.bytes ?? 0), 0);
  const documentOf = (plan: StoredMovePlan, node: Node | undefined, found: Findings): VolumeMovePlan => ({
    service: nameOf(service),
    slot: Number(slot),
    from: nodeNameById(control, sourceNodeId),
    to: nodeNameOf(node),
    toId: node?.id ?? "",
    volumes: sizes,
    ...(found.survey && { freeBytes: found.survey.freeBytes }),
    restarts: plan.restarts.map((task) => `${task.serviceAnnotations?.name}.${task.slot}`),
    refusals: [...plan.refusals, ...source.refusals, ...found.refusals],
    warnings: plan.warnings,
  });
  const inspectTarget = (node: Node) =>
    inspect(nodes, node.id === sourceNodeId ? undefined : node, volumes, false, (survey, name) =>
      judgeTarget(survey, name, bytes),
    );
  if (target)
    return documentOf(control.previewVolumeMove(service.id, slot, target.id), target, await inspectTarget(target));
  if (general.refusals.length + source.refusals.length > 0) return documentOf(general, undefined, { refusals: [] });
  const unsuitable: MoveRefusal[] = [];
  for (const node of candidates(control, sourceNodeId)) {
    const plan = control.previewVolumeMove(service.id, slot, node.id);
    const found = plan.refusals.length > 0 ? plan : await inspectTarget(node);
    if (found.refusals.length === 0) return documentOf(plan, node, found);
    unsuitable.push(...found.refusals);
  }
  const refusals = [refusal(`no other node can take ${nameOf(service)}.${slot}`), ...unsuitable.slice(0, 10)];
  return documentOf(general, undefined, { refusals });
}
