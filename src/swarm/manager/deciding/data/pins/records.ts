/** Stores pins, in one record for each volume name or path, so that a change rewrites only its own. */
import { hash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { type PinRecord, PinRecordSchema, type VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { memoizeList } from "../../../../../base/collections/memo.ts";
import { isMigrated } from "../../../../specs/schema-version.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";

const recordId = (source: string): string => hash("sha256", source).slice(0, 32);

/** Before this migration a leader of 0.7 may take over, which would ignore the pins of directories and anonymous volumes. */
export const knowsDatabases = (view: Reader): boolean => isMigrated(view, "databases");

/** The stored record of a source, or an empty one. */
export const pinRecordOf = (source: string, view: Reader): PinRecord =>
  view.get("pin", recordId(source)) ?? create(PinRecordSchema, { id: recordId(source), source });

const noPins: readonly VolumePin[] = [];
const pinsIn = memoizeList((records: readonly PinRecord[]) => records.flatMap(({ pins }) => pins));

/** Returns the same array while no pin changes. */
export function allPins(view: Reader): readonly VolumePin[] {
  const records = view.all("pin");
  return records.length > 0 ? pinsIn(records) : noPins;
}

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

/** Replaces all of the swarm's pins. Only the records that differ are written. */
export function writePins(tx: Transaction, pins: readonly VolumePin[]): void {
  if (sameList(pins, allPins(tx))) return;
  const bySource = Map.groupBy(pins, ({ source }) => source);
  for (const record of tx.all("pin")) {
    const next = bySource.get(record.source) ?? [];
    bySource.delete(record.source);
    if (!sameList(next, record.pins)) writePinRecord(tx, { ...record, pins: next });
  }
  for (const [source, next] of bySource) writePinRecord(tx, { ...pinRecordOf(source, tx), pins: next });
}

/** The pins that a change has touched, before and after it. */
export function pinsChangedBy({ kind, action, object, old }: StoreChange) {
  if (kind !== "pin") return undefined;
  return { before: old?.pins ?? noPins, after: action === "remove" ? noPins : object.pins };
}
