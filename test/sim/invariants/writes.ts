/** A pinned slot never starts without a write that it acknowledged. The exceptions are the limits in `docs/internals/slot-data.md`. */
import { type Task, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { restoreTimeOf } from "../fakes/disk.ts";
import type { SimContainer } from "../fakes/machine.ts";
import { nameOf } from "./declarations.ts";
import { type Invariant, isDown, isWanted, type Observer, stateOf, taskName } from "./observer.ts";
import { meetsConstraints, mountSourcesOf, recentMoves } from "./specs.ts";

/** What a slot has written. A move keeps the content's identity; a restore and a clone have their own. */
interface Written {
  readonly task: Task;
  readonly volume: string;
  readonly content: symbol | undefined;
  rows: number;
}

const volumeOf = (container: SimContainer | undefined) =>
  container?.mounts.find(({ kind, writable }) => ["volume", "plugin"].includes(kind) && writable)?.source;

/** Returns whether restored managers have had to decide without a node that may know of a move or a restore. */
function watchMissingEvidence(swarm: Observer): () => boolean {
  let isMissing = false;
  const hasCommitted = () => recentMoves(swarm, 0).some(({ phase }) => phase === VolumeMove_Phase.COMMITTED);
  const check = () => {
    isMissing ||= swarm.view.all("node").some((node) => node.copiesAwaited && isDown(node)) && hasCommitted();
  };
  swarm.cluster.restored.on(check);
  swarm.cluster.changes.on(({ kind, action, object }) => {
    if (kind !== "node") return;
    check();
    isMissing ||= action === "remove" && object.copiesAwaited && hasCommitted();
  });
  return () => isMissing;
}

export const noWriteIsLost: Invariant = (swarm, fail) => {
  const { cluster, operator } = swarm;
  const bySlot = new Map<string, Written>();
  const isEvidenceMissing = watchMissingEvidence(swarm);
  /** When each service was last unpinned, or changed its mounts. */
  const unpinnedAt = new Map<string, number>();
  swarm.onService((service, old) => {
    const [now, before] = [swarm.intentOf(service), swarm.intentOf(old ?? service)];
    const isPinned = now.definition.stay && before.definition.stay && now.definition.mount === before.definition.mount;
    if (!isPinned) unpinnedAt.set(now.name, swarm.now);
  });
  const isMounted = ({ task, volume }: Written) => {
    const service = swarm.view.byName("service", nameOf(task));
    return service && mountSourcesOf({ ...task, spec: service.spec?.task }).includes(volume);
  };
  const wasGivenUp = (task: Task, since: number) =>
    (unpinnedAt.get(swarm.intentOf(task).name) ?? 0) >= since - 5_000 ||
    operator.history.some((one) => one.at >= since && (one.do === "unpin" || (one.do === "release" && !one.hold)));
  operator.deletions.on(({ content }) => {
    for (const [slot, written] of bySlot) if (written.content === content && !isMounted(written)) bySlot.delete(slot);
  });
  // A removed service's pins end with their node.
  cluster.changes.on(({ action }) => {
    for (const [slot, written] of action === "remove" ? bySlot : []) {
      const hasLostNode = cluster.hosts.some(({ nodeIds }) => nodeIds.some((id) => !swarm.view.get("node", id)));
      if (hasLostNode && !swarm.view.byName("service", nameOf(written.task))) bySlot.delete(slot);
    }
  });
  // Restored managers know no pin that was made since their backup.
  cluster.restored.on(() => {
    const backedUpAt = operator.history.findLast((one) => one.do === "back up")?.at ?? swarm.now;
    const pins = swarm.pins;
    for (const [slot, { task, volume }] of bySlot) {
      const isKnown = pins.some(
        (pin) => `${pin.serviceName}.${pin.slot}` === slot && pin.source === volume && pin.dataId,
      );
      if (!isKnown || wasGivenUp(task, backedUpAt)) bySlot.delete(slot);
    }
  });
  swarm.onTask((task, old) => {
    if (stateOf(task) !== TaskState.RUNNING || stateOf(old) === TaskState.RUNNING || !isWanted(task)) return;
    const volume = volumeOf(swarm.containers.get(task.id));
    if (!volume || swarm.intentOf(task).definition.mode) return;
    const content = cluster.host(task.nodeId).machine.volumes.get(volume);
    if (content) bySlot.set(swarm.slotOf(task), { task, volume, content, rows: 0 });
  });
  cluster.rowWrites.on(({ container, volume, rows }) => {
    const written = bySlot.get(swarm.slotOf(swarm.taskOf(container)));
    if (written?.task.id === container.taskId && written.volume === volume) written.rows = rows;
  });
  swarm.onContainer("start", (container, task) => {
    const written = bySlot.get(swarm.slotOf(task));
    const { definition } = swarm.intentOf(task);
    if (!written || !definition.stay || volumeOf(container) !== written.volume) return;
    const since = Math.min(swarm.timesOf(written.task).created, swarm.timesOf(task).created);
    if (wasGivenUp(task, since) || isEvidenceMissing()) return;
    // The user had turned the pin off until the service was removed, and the new one's constraints exclude that node.
    const last = swarm.services.since(written.task.serviceId, 0).findLast((service) => service !== undefined);
    const wasUnpinned = written.task.serviceId !== task.serviceId && last && !swarm.intentOf(last).definition.stay;
    if (wasUnpinned && !meetsConstraints(task.spec, swarm.view.get("node", written.task.nodeId))) return;
    const { machine, disk } = cluster.host(container.host);
    const content = machine.volumes.get(written.volume);
    const what = `${taskName(task)} starts on ${container.host}`;
    if (content === written.content)
      return disk.rowsOf(written.volume) < written.rows && fail(`${what} with a stale copy of ${written.volume}`);
    // A volume that was deleted, created again and filled by another service counts as current.
    const mayBeRecreated =
      definition.mount === "shared volume" &&
      swarm.didSince(0, "prune", "keep pruning", "volume rm") &&
      (disk.rowsOf(written.volume) > 0 || written.rows === 0);
    if (restoreTimeOf(content) <= restoreTimeOf(written.content) && !mayBeRecreated)
      fail(`${what} without what it wrote to ${written.volume} on ${written.task.nodeId}`);
  });
};

export const supersededCopiesAreSetAside: Invariant = (swarm, fail) => {
  const { hosts } = swarm.cluster;
  const find = () =>
    hosts.flatMap(({ name, machine, disk }) =>
      [...machine.volumes.keys()].flatMap((volume) => {
        if (!disk.recordOf(volume) || !disk.isMountable(volume) || disk.open.size > 0) return [];
        if (machine.running.some(({ mounts }) => mounts.some(({ source }) => source === volume))) return [];
        const newer = hosts.flatMap((host) => host.disk.recordOf(volume) ?? []).some(machine.isSuperseded);
        return newer ? `the superseded volume ${volume} can be mounted on ${name}` : [];
      }),
    );
  const isTracked = () => Boolean(swarm.pins.length);
  swarm.onLasting(15_000, find, fail, () => swarm.isCalm() && isTracked() && hosts.every(({ isOnline }) => isOnline));
};
