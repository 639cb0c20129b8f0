/**
 * The list of the services that are admitted to write to a pinned volume or path. A service is admitted in the request
 * that changes it or, after a wait, when its task is assigned. This module is pure.
 *
 * The managers decide this, and not the node: only they know that a service without a container is about to get one
 * again, after a crash, a reboot or a backup.
 */
import { create } from "@bufbuild/protobuf";
import {
  type PinRecord,
  type Service,
  type Task,
  type VolumePin,
  type VolumeWriter,
  VolumeWriterSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { stackOf } from "../../../../specs/start-order.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import {
  hasStarted,
  isDesiredRunning,
  isGlobal,
  isJob,
  isOnNode,
  isOver,
  isScaledToZero,
} from "../../../common/tasks.ts";
import { arePeers } from "../pins/groups.ts";
import { allowsMultipleWriters, canBePinned, modelTask, stays } from "../pins/pinned.ts";
import { excludesNode, pinnedSources, pinsOfName } from "../pins/pins.ts";
import { pinRecordOf, writePinRecord } from "../pins/records.ts";
import {
  type WriteClaim,
  writeClaimsOf,
  hasProgram,
  hasSameVariables,
  pinnedClaimsOf,
  replicasOf,
  slotModels,
} from "./programs.ts";

/** The stock client creates a file's services one by one, and does not say which they are. */
const SAME_FILE_MS = 120_000;

const isOwnEntry = (writer: VolumeWriter, service: Service, program: string): boolean =>
  writer.serviceName === nameOf(service) && writer.program === program;

export const listedAs = (service: Service, { source, program }: WriteClaim, view: Reader): VolumeWriter | undefined =>
  pinRecordOf(source, view).writers.find((writer) => isOwnEntry(writer, service, program));

const placedTasks = (service: Service, program: string, view: Reader): Task[] =>
  view.tasksOfService(service.id).filter((task) => isOnNode(task) && hasProgram(task, program));

/** Whether the service runs the program, or will again without another request. */
export function isWriting(service: Service, program: string, view: Reader): boolean {
  if (isScaledToZero(service)) return false;
  const tasks = view.tasksOfService(service.id).filter(({ desiredState }) => desiredState < TaskState.REMOVE);
  const isLive = (task: Task) => isDesiredRunning(task) && !(isOver(task) && isJob(service));
  if (tasks.some((task) => isLive(task) && hasProgram(task, program))) return true;
  const hasFinished = isJob(service) || (tasks.length > 0 && !tasks.some(isDesiredRunning));
  return !hasFinished && slotModels(service).some((task) => hasProgram(task, program));
}

/** The nodes on which the service has the source; none if it has not been placed. */
function sitesOf(service: Service, source: string, view: Reader): Pick<VolumePin, "nodeId" | "hostname">[] {
  const pins = stays(service) ? pinsOfName(nameOf(service), view).filter((pin) => pin.source === source) : [];
  if (pins.length > 0) return pins;
  const tasks = view
    .tasksOfService(service.id)
    .filter((task) => isOnNode(task) && pinnedSources(task).includes(source));
  return tasks.map(({ nodeId }) => ({ nodeId, hostname: "" }));
}

/** Whether two services use a source only on different nodes, as the members of a cluster do. */
export function areApart(first: Service, second: Service, source: string, view: Reader): boolean {
  const own = sitesOf(first, source, view);
  const theirs = sitesOf(second, source, view);
  if (own.length > 0 && theirs.length > 0) return !own.some((a) => theirs.some((b) => a.nodeId === b.nodeId));
  if (theirs.length > 0) return theirs.every((site) => excludesNode(modelTask(first), site, view));
  if (own.length > 0) return areApart(second, first, source, view);
  const nodesFor = ({ spec }: Service) =>
    view.all("node").filter((node) => meets(node, constraintsOf(spec?.task) ?? []));
  const allowed = nodesFor(first);
  const others = nodesFor(second);
  return allowed.length > 0 && others.length > 0 && !allowed.some((node) => others.includes(node));
}

/** Another service with the program. One that is not pinned runs without an entry. */
interface Rival {
  readonly service: Service;
  readonly entry: VolumeWriter | undefined;
}

/** The services with replicas that have the claim's program where `service` would run it. */
function rivalsOf(service: Service, claim: WriteClaim, view: Reader): Rival[] {
  const { writers } = pinRecordOf(claim.source, view);
  return view.all("service").flatMap((other) => {
    if (other.id === service.id || isScaledToZero(other)) return [];
    const entry = writers.find((writer) => isOwnEntry(writer, other, claim.program));
    const isUnlisted = () =>
      mayWriteUnlisted(other, claim.source) && placedTasks(other, claim.program, view).some(isDesiredRunning);
    return (entry || isUnlisted()) && !areApart(service, other, claim.source, view) ? { service: other, entry } : [];
  });
}

/** Leaves out one-offs and backup jobs, which are meant to run beside a writer, and storage that nodes share. */
const mayWriteUnlisted = (service: Service, source: string): boolean =>
  (canBePinned(service) || isGlobal(service)) &&
  !service.volumesWithOptions.includes(source) &&
  slotModels(service).some((task) => writeClaimsOf(task).some((claim) => claim.source === source));

function isSameFile(service: Service, { service: other, entry }: Rival, requestedAt: number | undefined): boolean {
  if (arePeers(service, other)) return true;
  if (requestedAt === undefined || !entry || Math.abs(requestedAt - entry.sinceMs) >= SAME_FILE_MS) return false;
  const stack = stackOf(service.spec);
  return stack !== "" && stack === stackOf(other.spec) && !hasSameVariables(modelTask(service), modelTask(other));
}

export type WriterAdmission =
  | { readonly waitsFor: Service }
  | { readonly waitsFor?: undefined; readonly entry: VolumeWriter; readonly writers: VolumeWriter[] };

/** Returns the list with the service on it, or whom it waits for. `requestedAt` is set only during a request. */
export function admission(service: Service, claim: WriteClaim, view: Reader, requestedAt?: number): WriterAdmission {
  const record = pinRecordOf(claim.source, view);
  const own = record.writers.find((writer) => isOwnEntry(writer, service, claim.program));
  if (own) return { entry: own, writers: record.writers };
  const rivals = rivalsOf(service, claim, view);
  const writing = rivals.filter((rival) => isWriting(rival.service, claim.program, view));
  const companion = rivals.find((rival) => isSameFile(service, rival, requestedAt));
  const [only] = writing.length === 1 && !companion ? writing : [];
  const isDeclared = only && (allowsMultipleWriters(service) || allowsMultipleWriters(only.service));
  // It was pinned while it ran.
  const writesAlready = placedTasks(service, claim.program, view).some(
    (task) => isDesiredRunning(task) && hasStarted(task) && !task.status?.held,
  );
  if (only && !isDeclared && !writesAlready) return { waitsFor: only.service };
  const joined = companion?.entry ?? writing.find(({ entry }) => entry)?.entry;
  // A successor does not make the list new, or the old stack file would count as its own.
  const earlier = record.writers.find(({ program }) => program === claim.program);
  const { cohort, sinceMs } = joined ?? { cohort: service.id, sinceMs: earlier?.sinceMs ?? requestedAt ?? 0 };
  return listing(record, service, { program: claim.program, cohort, sinceMs }, view);
}

function listing(
  { writers, pins }: PinRecord,
  service: Service,
  fields: Pick<VolumeWriter, "program" | "cohort" | "sinceMs">,
  view: Reader,
): WriterAdmission {
  const serviceName = nameOf(service);
  const isReplaced = ({ serviceName: name, program, cohort }: VolumeWriter) => {
    if (program !== fields.program) return false;
    const other = view.byName("service", name);
    return !other || isScaledToZero(other) || (cohort !== fields.cohort && !isWriting(other, program, view));
  };
  const versions = [
    ...slotModels(service),
    ...slotModels({ ...service, spec: service.previousSpec }),
    ...view.tasksOfService(service.id),
  ];
  const earlier = writers.filter((writer) => writer.serviceName === serviceName);
  const outdated = earlier.filter(({ program }) => !versions.some((task) => hasProgram(task, program)));
  const replaced = writers.filter(isReplaced);
  // A service that takes a database over must not come with a second replica either.
  const takesOverSingle = pins.some((pin) => !pin.provisional) && replaced.some((writer) => writer.isSingle);
  const isSingle =
    earlier.length > 0 ? earlier.every((writer) => writer.isSingle) : replicasOf(service) <= 1 || takesOverSingle;
  const entry = create(VolumeWriterSchema, { ...fields, serviceName, isSingle });
  return { entry, writers: [...writers.filter((writer) => ![...outdated, ...replaced].includes(writer)), entry] };
}

/** Lists the service for each of the task's claims on which it does not have to wait. */
export function admitWriter(tx: Transaction, task: Task, service: Service, requestedAt?: number): void {
  for (const claim of pinnedClaimsOf(task, service)) {
    const result = admission(service, claim, tx, requestedAt);
    if (!result.waitsFor) writePinRecord(tx, { ...pinRecordOf(claim.source, tx), writers: result.writers });
  }
}

/** Changes the entries of one service on all lists. */
export function editWriters(
  tx: Transaction,
  name: string,
  edit: (writer: VolumeWriter, record: PinRecord) => VolumeWriter | [],
): void {
  for (const record of tx.all("pin")) {
    if (!record.writers.some(({ serviceName }) => serviceName === name)) continue;
    const writers = record.writers.flatMap((writer) => (writer.serviceName === name ? edit(writer, record) : writer));
    writePinRecord(tx, { ...record, writers });
  }
}
