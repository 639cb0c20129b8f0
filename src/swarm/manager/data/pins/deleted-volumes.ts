/** Deleting a volume resets it, so that the next deploy starts empty without an override. */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Transaction } from "../../../store/transaction.ts";
import { evict } from "../../orchestrator/evict.ts";
import { isDesiredRunning, isOnNode } from "../../tasks.ts";
import { modelTask, stays } from "./pinned.ts";
import { pinnedSources, placeOfPin, placeOfTask } from "./pins.ts";
import { allPins, writePins } from "./records.ts";

/**
 * Ends the records of a volume that `docker volume rm` or a prune has deleted on a node. `wasInUse` says whether the node
 * knew of a service that mounted it. If it did not, a service that was created since then starts empty too.
 */
export function endDeletedVolume(tx: Transaction, nodeId: string, name: string, wasInUse: boolean, wall: number): void {
  const isDeleted = (pin: VolumePin) => pin.source === name && pin.nodeId === nodeId && !pin.displaced;
  const pins = allPins(tx).filter(isDeleted);
  const users = pins.filter(({ serviceName, slot }) => {
    const service = tx.byName("service", serviceName);
    return service && stays(service) && pinnedSources({ ...modelTask(service), slot }).includes(name);
  });
  if (users.some((pin) => wasInUse || !(pin.provisional || pin.predatesService))) return;
  const [cluster] = tx.all("cluster");
  if (cluster?.releasedVolumes.some(isDeleted)) {
    tx.update("cluster", { ...cluster, releasedVolumes: cluster.releasedVolumes.filter((pin) => !isDeleted(pin)) });
  }
  writePins(
    tx,
    allPins(tx).filter((pin) => !pins.includes(pin)),
  );
  const places = new Set(users.map(placeOfPin));
  for (const task of tx.tasksOfNode(nodeId)) {
    const isWaiting = isDesiredRunning(task) && isOnNode(task) && places.has(placeOfTask(task, tx));
    if (isWaiting) evict(tx, task, "eviction", wall, `volume ${name} was deleted`);
  }
}
