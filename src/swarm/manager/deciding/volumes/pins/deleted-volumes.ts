/** Deleting a volume resets it, so that the next deploy starts empty without an override. */
import type { DeletedVolume } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Transaction } from "../../../../store/transaction.ts";
import { endPins, pinRecordOf, tasksAtPin } from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { modelTask, stays } from "../../records/pinned.ts";
import { pinnedSources } from "./pins.ts";

/** A pin's source lacks the template values that come from the node. */
function sourceOf(name: string, node: Node, pins: readonly VolumePin[]): string {
  if (pins.some(({ source }) => source === name)) return name;
  return name.replaceAll(node.id, "").replaceAll(node.description?.hostname ?? "", "");
}

/** A release or a repin changes the check ID, and a move or a restore raises the generation. */
const describesDeleted = (pins: readonly VolumePin[], { checkId, dataId, generation }: DeletedVolume): boolean =>
  pins.some((pin) => pin.checkId === checkId) &&
  pins.every((pin) => pin.generation <= generation && (pin.dataId === dataId || pin.dataId === "" || dataId === ""));

/**
 * Ends the records of a volume that `docker volume rm` or a prune has deleted on a node, unless a service mounts it. The
 * report may be late: a service that was created since then, and has not started, starts empty too.
 */
export function endDeletedVolume(tx: Transaction, nodeId: string, volume: DeletedVolume, wall: number): void {
  const { name, wasInUse } = volume;
  const node = tx.get("node", nodeId);
  if (!node) return;
  const [cluster] = tx.all("cluster");
  const known = [...pinRecordOf(name, tx).pins, ...(cluster?.releasedVolumes ?? [])].filter(
    (pin) => pin.nodeId === nodeId,
  );
  const source = sourceOf(name, node, known);
  const isDeleted = (pin: VolumePin) => pin.source === source && pin.nodeId === nodeId && !pin.displaced;
  const pins = pinRecordOf(source, tx).pins.filter(isDeleted);
  const released = cluster?.releasedVolumes.filter(isDeleted) ?? [];
  if (!describesDeleted(pins.length > 0 ? pins : released, volume)) return;
  const users = pins.filter(({ serviceName, slot }) => {
    const service = tx.byName("service", serviceName);
    return service && stays(service) && pinnedSources({ ...modelTask(service), slot }).includes(source);
  });
  if (users.some((pin) => wasInUse || !(pin.provisional || pin.predatesService))) return;
  if (cluster && released.length > 0) {
    tx.update("cluster", { ...cluster, releasedVolumes: cluster.releasedVolumes.filter((pin) => !isDeleted(pin)) });
  }
  endPins(tx, pins);
  for (const task of users.flatMap((pin) => tasksAtPin(pin, tx)).filter(isDesiredRunning))
    evict(tx, task, "eviction", wall, `volume ${name} was deleted`);
}
