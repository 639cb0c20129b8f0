/**
 * A slot keeps an anonymous volume in which its node has seen a database. From then on its tasks mount that volume by name,
 * so it is pinned, spared and moved like any other.
 */
import { create } from "@bufbuild/protobuf";
import { KeptVolumeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { byAge, hasStarted, isDesiredRunning, isOnNode } from "../../../common/tasks.ts";
import { endPins, knowsDatabases, pinRecordOf, pinsOfName } from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { canBePinned, coveredStorage, isPinTurnedOff, replicasOf } from "../../records/pinned.ts";
import { pinSlot } from "./pins.ts";
import { setKeptVolumes } from "../../plan/requests.ts";

/** The engine's names for anonymous volumes. A node must not make a slot mount any other volume. */
const anonymousName = /^[0-9a-f]{64}$/;

export function dropKeptPins(tx: Transaction, volumes: readonly { readonly name: string }[]): void {
  for (const { name } of volumes) endPins(tx, pinRecordOf(name, tx).pins);
}

export function keepVolumes(tx: Transaction, taskId: string, wall: number): void {
  const task = tx.get("task", taskId);
  const before = task && tx.get("service", task.serviceId);
  if (!task || !before) return;
  const { slot } = task;
  const added = (task.status?.mounts?.database?.mounts ?? []).flatMap(({ target, anonymousVolume: name }) => {
    const isKept = task.keptVolumes.some((volume) => volume.target === target);
    return anonymousName.test(name) && target.startsWith("/") && !isKept
      ? create(KeptVolumeSchema, { slot, target, name })
      : [];
  });
  const node = tx.get("node", task.nodeId);
  if (added.length === 0 || !node || !knowsDatabases(tx) || task.desiredState >= TaskState.REMOVE) return;
  if (before.spec?.mode.case !== "replicated" || !canBePinned(before) || isPinTurnedOff(before)) return;
  const tasks = tx.tasksOfService(before.id).filter(({ desiredState }) => desiredState < TaskState.REMOVE);
  const later = tasks.filter((other) => other.slot === slot && byAge(task, other) < 0);
  // The slot has gone on with another volume, or on another node.
  const isElsewhere = pinsOfName(nameOf(before), tx).some((pin) => pin.slot === slot && pin.nodeId !== node.id);
  if (later.some(hasStarted) || (isElsewhere && !isDesiredRunning(task))) return;

  const outdated = before.keptVolumes.filter(
    (old) => old.slot === slot && added.some(({ target }) => target === old.target),
  );
  const service = {
    ...before,
    keptVolumes: [...before.keptVolumes.filter((old) => !outdated.includes(old)), ...added],
  };
  const keptVolumes = service.keptVolumes.filter((volume) => volume.slot === slot);
  const keeping = { ...task, keptVolumes: [...task.keptVolumes, ...added] };
  tx.update("service", service);
  setKeptVolumes(tx, task.id, keeping.keptVolumes);
  dropKeptPins(tx, outdated);
  const own = pinsOfName(nameOf(service), tx).filter((pin) => pin.slot === slot);
  const sources = coveredStorage(keeping, service).flatMap(({ source }) =>
    own.some((pin) => pin.source === source) ? [] : source,
  );
  const precedes = slot > new Set(tasks.map((other) => other.slot)).size;
  pinSlot(tx, service, keeping, node, { provisional: false, precedes, spreads: replicasOf(service) > 1 }, sources);
  for (const next of later.filter(isDesiredRunning)) {
    if (isOnNode(next) || next.startFirst) evict(tx, next, "eviction", wall);
    else setKeptVolumes(tx, next.id, keptVolumes);
  }
}
