/** "What a move checks first" in `docs/reference/volumes.md`. */
import { type VolumeMove, VolumeMove_Kind, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { WRITES_NOTHING } from "../fakes/disk.ts";
import { NESTED_PATH } from "../fakes/machine.ts";
import { special } from "../scenario/workload.ts";
import { allOf, type Invariant, isDown, isLive, neverOverdue, type Observer, taskName } from "./observer.ts";
import { mountSourceOf } from "./specs.ts";

const { COPYING, STOPPING, COMMITTED } = VolumeMove_Phase;

function onPhase(swarm: Observer, phase: VolumeMove_Phase, listener: (move: VolumeMove) => void): void {
  swarm.cluster.changes.on(({ kind, object, old }) => {
    if (kind !== "cluster") return;
    for (const move of object.volumeMoves) {
      if (move.phase === phase && old?.volumeMoves.find(({ id }) => id === move.id)?.phase !== phase) listener(move);
    }
  });
}

const jobLabel = (swarm: Observer, { jobTaskId }: VolumeMove, name: string) =>
  swarm.tasks.get(jobTaskId)?.serviceAnnotations?.labels[name];

const stopsAreChecked: Invariant = (swarm, fail) => {
  const begunAt = new Map<string, number>();
  onPhase(swarm, COPYING, ({ id }) => begunAt.set(id, swarm.now));
  onPhase(swarm, STOPPING, (move) => {
    const hasConsent = move.discardNested || jobLabel(swarm, move, "skein.volume.nested") === "discard";
    const lacksPath = swarm.cluster.host(move.targetNodeId).machine.missingPaths.has(special.path);
    for (const container of swarm.running) {
      const task = swarm.taskOf(container);
      if (swarm.timesOf(task).givenUp !== swarm.now || !move.stoppedSlots.includes(`${task.serviceId}.${task.slot}`))
        continue;
      if (move.kind === VolumeMove_Kind.MOVE && swarm.intentOf(task).definition.readsHostPath && lacksPath)
        fail(`${taskName(task)} stops for a move to ${move.targetName}, where it cannot start`);
      const hasWritten = (container.startedAt ?? Infinity) < (begunAt.get(move.id) ?? 0);
      if (hasWritten && !hasConsent && container.mounts.some(({ target }) => target === NESTED_PATH))
        fail(`${taskName(task)} loses its nested volume without consent`);
    }
  });
};

const emptyRestoresNeedConsent: Invariant = (swarm, fail) =>
  onPhase(swarm, COMMITTED, (move) => {
    const isEmpty = swarm.containers.get(move.jobTaskId)?.request.config.Env.includes(WRITES_NOTHING);
    if (move.kind === VolumeMove_Kind.REPLACE && isEmpty && jobLabel(swarm, move, "skein.volume.empty") !== "allow")
      fail(`a restore that wrote nothing replaces volume ${move.volumes}`);
  });

const restoresDoNotAwaitTheirNode = neverOverdue((swarm, task, { spec }) => {
  if (spec?.annotations?.labels["skein.volume.access"] !== "replace" || !isLive(task)) return false;
  const pins = swarm.pins.filter(({ source, provisional }) => source === mountSourceOf(task) && !provisional);
  const isLost = pins.length > 0 && pins.every(({ nodeId }) => nodeId !== "" && isDown(swarm.view.get("node", nodeId)));
  return isLost && `the restore ${taskName(task)} waits for a node that is down`;
});

export const checksComeFirst = allOf(stopsAreChecked, emptyRestoresNeedConsent, restoresDoNotAwaitTheirNode);
