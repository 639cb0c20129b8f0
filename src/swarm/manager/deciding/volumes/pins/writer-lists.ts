/**
 * A leader of 0.7 guards a volume by a list of the services that may write to it. Until the migration "databases" such a
 * leader may take over, so each assignment is entered there too.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, VolumeWriterSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isScaledToZero } from "../../../common/tasks.ts";
import { pinRecordOf, writePinRecord } from "../../records/volume.ts";
import { isFurtherReplica } from "../writers/replicas.ts";
import { coveredStorage } from "../../records/pinned.ts";
import { mountKey } from "./successors.ts";

/** The sources that the task writes to, each with the hash by which 0.7 compares writers. */
export const listedPrograms = (task: Task, service: Service) =>
  coveredStorage(task, service).flatMap((storage) =>
    storage.writable ? { source: storage.source, program: mountKey(task, storage) } : [],
  );

/** Call this once the task's pins and mounts are recorded. */
export function listWriter(tx: Transaction, task: Task, service: Service): void {
  const serviceName = nameOf(service);
  for (const { source, program } of listedPrograms(task, service)) {
    const record = pinRecordOf(source, tx);
    const pins = record.pins.filter(({ nodeId }) => nodeId === task.nodeId);
    const own = record.writers.filter((writer) => writer.serviceName === serviceName);
    const isListed = own.some((writer) => writer.program === program);
    const others = record.writers.filter((writer) => {
      const other = tx.byName("service", writer.serviceName);
      const isReplaced = !isListed && writer.program === program && (!other || isScaledToZero(other));
      return !own.includes(writer) && !isReplaced;
    });
    const beside = others.find(
      (writer) => writer.program === program && pins.some((pin) => pin.serviceName === writer.serviceName),
    );
    const spreads = pins.some((pin) => pin.serviceName === serviceName && pin.spreads);
    const isSingle = own.every((writer) => writer.isSingle) && !spreads && !isFurtherReplica(task, service, tx);
    const entry = create(VolumeWriterSchema, { serviceName, program, cohort: beside?.cohort ?? service.id });
    const entries = (isListed ? own : [...own, entry]).map((writer) =>
      writer.isSingle === isSingle ? writer : { ...writer, isSingle },
    );
    const isSame = isListed && entries.every((writer) => own.includes(writer));
    if (!isSame) writePinRecord(tx, { ...record, writers: [...others, ...entries] });
  }
}
