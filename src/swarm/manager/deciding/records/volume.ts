/**
 * The record of a volume name or a path (a "source"), with one pin for each slot that uses it. A pin holds the slot's node,
 * the ID and generation of the data there, what is known of databases in it, and a state. Pins name their service, so they
 * outlast tasks, services, nodes and leaders. This module is pure, and the only one that writes these records.
 */
import { hash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { type PinRecord, PinRecordSchema, type Task, type VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { sameList } from "../../../../base/collections/list.ts";
import { memoizeList } from "../../../../base/collections/memo.ts";
import { isMigrated } from "../../../specs/schema-version.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { hasStarted, isDesiredRunning, isLost, isOnNode } from "../../common/tasks.ts";

/**
 * - `claimed`: the slot has not started on the node. The claim places the services that share the volume together.
 * - `bound`: the data is on the node.
 * - `vacating`: the volume was empty, and its slots are stopping in order to join their group on another node.
 * - `displaced`: the node is known to lack the current copy.
 * - `held`: the pin has no node, and waits for a restore.
 */
export type PinState = "claimed" | "bound" | "vacating" | "displaced" | "held";

export function stateOfPin({ nodeId, displaced, vacating, provisional }: VolumePin): PinState {
  if (nodeId === "") return "held";
  if (displaced) return "displaced";
  if (vacating) return "vacating";
  return provisional ? "claimed" : "bound";
}

export const isHeldPin = (pin: VolumePin): boolean => stateOfPin(pin) === "held";

/**
 * The states that a pin may enter from each, on its node and by leaving it. `changePins` refuses any other change. So data
 * that a slot has used never becomes a claim, which could lapse, and a pin changes its node only with the data, or to wait for it.
 */
const transitions: Record<PinState, Record<"staying" | "leaving", readonly PinState[]>> = {
  claimed: { staying: ["claimed", "bound", "vacating", "displaced"], leaving: ["bound", "held"] },
  bound: { staying: ["bound", "vacating", "displaced"], leaving: ["bound", "held"] },
  vacating: { staying: ["vacating", "claimed", "bound", "displaced"], leaving: ["bound", "held"] },
  displaced: { staying: ["displaced", "claimed", "bound"], leaving: ["bound", "held"] },
  held: { staying: ["held"], leaving: ["bound"] },
};

function checkTransition(pin: VolumePin, next: VolumePin): void {
  const from = stateOfPin(pin);
  const to = stateOfPin(next);
  const isAllowed = transitions[from][pin.nodeId === next.nodeId ? "staying" : "leaving"].includes(to);
  if (isAllowed && (pin.provisional || !next.provisional)) return;
  throw new Error(`the ${from} pin of ${pin.source} on node '${pin.nodeId}' cannot become ${to} on '${next.nodeId}'`);
}

/** The events of a pin. Each returns the pin after the event. */
export const pinAfter = {
  /** The operator has chosen the node of a claim, which therefore no longer lapses. */
  choice: (pin: VolumePin) => ({ ...pin, chosen: true }),
  /** claimed -> bound: a task has started with the data. */
  start: (pin: VolumePin) => ({ ...pin, provisional: false, predatesService: false }),
  /** A new service has the pin's name, and has yet to start. */
  adoption: (pin: VolumePin) => ({ ...pin, predatesService: true, successorKey: "" }),
  /** claimed, bound -> vacating: the node has reported that the volume never had files. */
  vacancy: (pin: VolumePin) => ({ ...pin, vacating: true }),
  /** vacating -> claimed, bound: the node has not confirmed that. */
  occupancy: (pin: VolumePin) => ({ ...pin, vacating: false }),
  /** claimed, bound, vacating -> displaced -> claimed, bound: the nodes have reported their copies. */
  reports: (pin: VolumePin, lacksCurrentCopy: boolean) => ({
    ...pin,
    displaced: lacksCurrentCopy,
    vacating: stateOfPin(pin) === "vacating" && !lacksCurrentCopy,
  }),
  /** any -> held: `skein service release --hold`. */
  hold: (pin: VolumePin) => ({ ...pin, nodeId: "", vacating: false, releasedFrom: pin.releasedFrom || pin.nodeId }),
  /** any -> bound: a move, a restore or a repin has put the data on this node. It is no start of the service. */
  arrival: (pin: VolumePin, nodeId: string, hostname: string) => ({
    ...pin,
    nodeId,
    hostname,
    provisional: false,
    predatesService: pin.predatesService || pin.provisional,
    moved: true,
    displaced: false,
    vacating: false,
    releasedFrom: "",
  }),
} satisfies Record<string, (pin: VolumePin, ...details: never[]) => VolumePin>;

export const placeOfPin = (pin: Pick<VolumePin, "nodeId" | "slot" | "serviceName">): string =>
  `${pin.nodeId} ${pin.slot} ${pin.serviceName}`;

/** Equal to `placeOfPin` for the pins of a task's slot on its node. The service may have been renamed or removed. */
export function placeOfTask({ nodeId, slot, serviceId, serviceAnnotations }: Task, view: Reader): string {
  const annotations = view.get("service", serviceId)?.spec?.annotations ?? serviceAnnotations;
  return placeOfPin({ nodeId, slot, serviceName: annotations?.name ?? "" });
}

/** The tasks of the pin's slot that were assigned to its node and have not ended. */
export const tasksAtPin = (pin: VolumePin, view: Reader): Task[] =>
  view
    .tasksOfNode(pin.nodeId)
    .filter((task) => task.slot === pin.slot && isOnNode(task) && placeOfTask(task, view) === placeOfPin(pin));

/** Leaves out the claims that have lapsed, because their task has ended or was lost without starting. */
export function inForce(pins: readonly VolumePin[], view: Reader): readonly VolumePin[] {
  const mayLapse = (pin: VolumePin) => pin.provisional && !pin.chosen;
  const nodeIds = new Set(pins.filter(mayLapse).map(({ nodeId }) => nodeId));
  if (nodeIds.size === 0) return pins;
  const claims = (task: Task) =>
    hasStarted(task) || (isOnNode(task) && (isDesiredRunning(task) || !isLost(view.get("node", task.nodeId))));
  const tasks = [...nodeIds].flatMap((id) => view.tasksOfNode(id).filter(claims));
  const claimed = new Set(tasks.map((task) => placeOfTask(task, view)));
  return pins.filter((pin) => !mayLapse(pin) || claimed.has(placeOfPin(pin)));
}

/** Before this migration a leader of 0.7 may take over, which would ignore the pins of directories and anonymous volumes. */
export const knowsDatabases = (view: Reader): boolean => isMigrated(view, "databases");

/** The stored record of a source, or an empty one. */
export function pinRecordOf(source: string, view: Reader): PinRecord {
  const id = hash("sha256", source).slice(0, 32);
  return view.get("pin", id) ?? create(PinRecordSchema, { id, source });
}

export const sourcesOf = (items: readonly { readonly source: string }[]): string[] => [
  ...new Set(items.map(({ source }) => source)),
];

/** The pins of these volumes or paths, each one's oldest first. Claims count even if their task is not stored yet, or has ended. */
export const storedPinsOn = (items: readonly { readonly source: string }[], view: Reader): VolumePin[] =>
  sourcesOf(items).flatMap((source) => pinRecordOf(source, view).pins);

export const pinsOn = (items: readonly { readonly source: string }[], view: Reader): readonly VolumePin[] =>
  inForce(storedPinsOn(items, view), view);

const pinsIn = memoizeList((records: readonly PinRecord[]) => records.flatMap(({ pins }) => pins));
const byServiceIn = memoizeList((records: readonly PinRecord[]) =>
  Map.groupBy(
    records.flatMap(({ pins }) => pins),
    ({ serviceName }) => serviceName,
  ),
);

/** A service's pins, lapsed ones included. Returns the same array while none of their records changes. */
export const pinsOfName = (name: string, view: Reader): readonly VolumePin[] =>
  byServiceIn(view.pinRecordsOfService(name)).get(name) ?? [];

/** Likewise for the whole swarm. Its cost grows with the swarm, so a service's update must not call it. */
export const allPins = (view: Reader): readonly VolumePin[] => pinsIn(view.all("pin"));

export const allPinsInForce = (view: Reader): readonly VolumePin[] => inForce(allPins(view), view);

/** A removed service stays a writer only as long as it has a pin. */
export function writePinRecord(tx: Transaction, record: PinRecord): void {
  const names = new Set(record.pins.map(({ serviceName }) => serviceName));
  const writers = record.writers.filter(
    ({ serviceName }) => names.has(serviceName) || tx.byName("service", serviceName),
  );
  const stored = tx.get("pin", record.id);
  if (record.pins.length + writers.length === 0) {
    if (stored) tx.remove("pin", record.id);
  } else if (!stored) tx.create("pin", { ...record, writers });
  else if (!sameList(stored.pins, record.pins) || !sameList(stored.writers, writers)) {
    tx.update("pin", { ...record, writers });
  }
}

/** Adds and ends pins of these volumes or paths. `edit` gets all of them, and may return no pin of another source. */
export function editPins(
  tx: Transaction,
  items: readonly { readonly source: string }[],
  edit: (pins: readonly VolumePin[]) => readonly VolumePin[],
): void {
  const records = sourcesOf(items).map((source) => pinRecordOf(source, tx));
  const edited = Map.groupBy(edit(records.flatMap(({ pins }) => pins)), ({ source }) => source);
  for (const record of records) {
    const pins = edited.get(record.source) ?? [];
    edited.delete(record.source);
    if (!sameList(pins, record.pins)) writePinRecord(tx, { ...record, pins });
  }
  if (edited.size > 0) throw new Error(`the record of ${[...edited.keys()]} was changed without being read`);
}

/** Replaces each of these stored pins. It ends if `change` returns undefined. */
export function changePins(
  tx: Transaction,
  pins: readonly VolumePin[],
  change: (pin: VolumePin) => VolumePin | undefined,
): void {
  const chosen = new Set(pins);
  editPins(tx, pins, (stored) =>
    stored.flatMap((pin) => {
      const next = chosen.has(pin) ? change(pin) : pin;
      if (next) checkTransition(pin, next);
      return next ?? [];
    }),
  );
}

export const endPins = (tx: Transaction, pins: readonly VolumePin[]): void => changePins(tx, pins, () => undefined);
