/**
 * Turns store changes into log entries, for the events that an operator looks for after an incident. This module is
 * pure.
 */
import {
  type Cluster,
  JobRun_State,
  type Node,
  type Service,
  type Task,
  VolumeMove_Kind,
  VolumeMove_Phase,
} from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import type { Fields } from "../../../../base/log.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { nameOf, nodeNameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { recordOf } from "../jobs/record.ts";
import { skippedVersionWarnings } from "../plan/rollouts/rollback-target.ts";
import { specVersionKey } from "../records/revision.ts";
import { isRolledBack } from "../records/update-status.ts";
import { exitReason, hasBegunMove, isJob, isLost, isRefused, stateOf } from "../../common/tasks.ts";
import { REPEATED_CRASHES } from "../plan/tasks/crashes.ts";

export interface JournalEntry {
  readonly level: "info" | "warn";
  readonly message: string;
  /** The first field names the subject. */
  readonly fields: Fields;
}

const MAX_REASON_LENGTH = 500;

/** A reason can come from a node, which must not be able to flood the log. The API has the whole text. */
function withShortReason(fields: Fields): Fields {
  const { reason } = fields;
  if (typeof reason !== "string" || reason.length <= MAX_REASON_LENGTH) return fields;
  return { ...fields, reason: `${reason.slice(0, MAX_REASON_LENGTH)}…` };
}

const info = (message: string, fields: Fields): JournalEntry => ({
  level: "info",
  message,
  fields: withShortReason(fields),
});
const warning = (message: string, fields: Fields): JournalEntry => ({
  level: "warn",
  message,
  fields: withShortReason(fields),
});

export function journalEntries(change: StoreChange, view: Reader): Iterable<JournalEntry> {
  const isRemoval = change.action === "remove";
  switch (change.kind) {
    case "service":
      return isRemoval
        ? [info("service removed", { service: nameOf(change.object) })]
        : serviceEntries(change.object, change.old);
    case "node":
      return isRemoval ? [info("node removed", nodeFields(change.object))] : nodeEntries(change.object, change.old);
    case "task":
      if (isRemoval) return [];
      return change.old ? taskEntries(change.object, change.old, view) : crashLoopEntries(change.object, view);
    case "cluster":
      return volumeMoveEntries(change.object, change.old);
    default:
      return [];
  }
}

const replicaCount = ({ spec }: Service) => (spec?.mode.case === "replicated" ? spec.mode.value.replicas : undefined);

function* serviceEntries(service: Service, old: Service | undefined): Generator<JournalEntry> {
  const fields = { service: nameOf(service), image: containerOf(service.spec?.task)?.image };
  if (!old) yield info("service created", fields);
  yield* jobRunEntries(service, old);
  if (!old) return;
  if (replicaCount(service) !== replicaCount(old))
    yield info("service scaled", { service: fields.service, from: replicaCount(old), to: replicaCount(service) });
  if (specVersionKey(service.spec) !== specVersionKey(old.spec)) {
    if (!isRolledBack(service)) yield info("new version deployed", fields);
  } else if (service.rollout?.passed && old.rollout?.passed === false) {
    yield info("version has proven itself", fields);
  }

  const { state, failure, message } = service.updateStatus ?? {};
  if (state === old.updateStatus?.state) return;
  const failed = { ...fields, failedImage: failure?.image, reason: failure?.error || message };
  if (state === UpdateStatus_UpdateState.COMPLETED) yield info("update completed", fields);
  if (state === UpdateStatus_UpdateState.PAUSED) yield warning("update paused", failed);
  if (state === UpdateStatus_UpdateState.ROLLBACK_STARTED) {
    yield warning("rollback started", failed);
    for (const reason of skippedVersionWarnings(old)) yield warning("rollback skips a release", { ...fields, reason });
  }
  if (state === UpdateStatus_UpdateState.ROLLBACK_PAUSED)
    yield warning("rollback paused", { ...fields, reason: message });
  if (state === UpdateStatus_UpdateState.ROLLBACK_COMPLETED) yield info("rollback completed", fields);
}

/** Checks both the previous and the current run, because one transaction may end a run and start the next. */
function* jobRunEntries(service: Service, old: Service | undefined): Generator<JournalEntry> {
  const known = [old?.jobRuns?.previous, old?.jobRuns?.current];
  for (const run of [service.jobRuns?.previous, service.jobRuns?.current]) {
    if (!run || known.some((other) => other?.iteration === run.iteration && other.state === run.state)) continue;
    const fields = { service: nameOf(service), run: run.iteration, reason: run.reason || undefined };
    if (run.state === JobRun_State.ACTIVE) yield info("job started", fields);
    if (run.state === JobRun_State.SUCCEEDED) yield info("job succeeded", fields);
    if (run.state === JobRun_State.FAILED) yield warning("job failed", fields);
    if (run.state === JobRun_State.STOPPED) yield warning("job stopped", fields);
  }
}

const nodeFields = (node: Node) => ({ hostname: nodeNameOf(node), node: node.id });

function* nodeEntries(node: Node, old: Node | undefined): Generator<JournalEntry> {
  if (!old) return;
  const fields = nodeFields(node);
  if (isLost(node) && !isLost(old)) yield warning("node is down", { ...fields, reason: node.status?.message });
  if (node.status?.state === NodeStatus_State.READY) {
    if (!old.description && node.description) yield info("node joined", fields);
    else if (isLost(old)) yield info("node is back", fields);
  }
  if (node.spec && node.spec.availability !== old.spec?.availability) {
    const availability = NodeSpec_Availability[node.spec.availability]?.toLowerCase();
    yield info("node availability changed", { ...fields, availability });
  }
}

/** Reports the restart with which a slot enters a crash loop. */
function* crashLoopEntries(task: Task, view: Reader): Generator<JournalEntry> {
  const service = task.crashes?.count === REPEATED_CRASHES && view.get("service", task.serviceId);
  if (service)
    yield warning("version keeps exiting", { service: nameOf(service), image: containerOf(task.spec)?.image });
}

function* taskEntries(task: Task, old: Task, view: Reader): Generator<JournalEntry> {
  const service = view.get("service", task.serviceId);
  if (!service) return;
  const nodeName = (id = "") => nodeNameOf(view.get("node", id)) || undefined;
  const fields = {
    service: nameOf(service),
    slot: task.slot || undefined,
    hostname: nodeName(task.nodeId),
    task: task.id,
  };
  if (isRefused(task) && !isRefused(old)) yield info("task cannot start yet", { ...fields, reason: task.status?.err });
  if (hasBegunMove(task) && !hasBegunMove(old))
    yield info("task is moving", { ...fields, to: nodeName(task.move?.to) });
  if (task.move?.cancelled && old.move?.cancelled === "")
    yield warning("task move cancelled", { ...fields, reason: task.move.cancelled });
  if (stateOf(task) === stateOf(old) || !exitReason(task)) return;
  if (stateOf(task) !== TaskState.COMPLETE) yield warning("task failed", { ...fields, reason: exitReason(task) });
  else if (!recordOf(service)) yield info(isJob(service) ? "job task completed" : "task exited with status 0", fields);
}

function* volumeMoveEntries(cluster: Cluster, old: Cluster | undefined): Generator<JournalEntry> {
  for (const move of cluster.volumeMoves) {
    // A backup is logged as a job.
    if (move.kind === VolumeMove_Kind.STOP) continue;
    const before = old?.volumeMoves.find(({ id }) => id === move.id);
    const action = move.kind === VolumeMove_Kind.MOVE ? "volume move" : "volume restore";
    const fields = {
      volumes: move.volumes.join(),
      service: move.serviceName,
      slot: move.slot || undefined,
      from: move.sourceName || undefined,
      to: move.targetName,
    };
    if (!before) yield info(`${action} started`, fields);
    if (move.phase === before?.phase) continue;
    if (move.phase === VolumeMove_Phase.COMMITTED) yield info(`${action} committed`, fields);
    if (move.phase === VolumeMove_Phase.ABORTED) yield warning(`${action} aborted`, { ...fields, reason: move.error });
  }
}
