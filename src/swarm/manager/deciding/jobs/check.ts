/**
 * Validates the label `skein.schedule`, and warns when creating or updating a job does not run it. This module is pure.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { nameOf } from "../../../status/names.ts";
import { accessOf } from "../../../volumes/access.ts";
import { isJob } from "../../common/tasks.ts";
import { hasNoReplicas, keepsRun, SCHEDULE_LABEL, scheduleOf } from "./record.ts";

export function scheduleProblem(spec: ServiceSpec, before: Service | undefined): string | undefined {
  const labels = spec.annotations?.labels ?? {};
  const text = labels[SCHEDULE_LABEL];
  if (text !== undefined && text !== before?.spec?.annotations?.labels[SCHEDULE_LABEL] && !isJob({ spec })) {
    return `label ${SCHEDULE_LABEL} needs a job, such as --mode replicated-job --label ${SCHEDULE_LABEL}='0 3 * * *'`;
  }
  const schedule = scheduleOf(spec);
  if (!schedule) return undefined;
  const rival = Object.keys(labels).find((label) => label.startsWith("swarm.cronjob."));
  if (rival) {
    return `label ${SCHEDULE_LABEL} cannot be combined with ${rival}: remove swarm-cronjob's labels, as with --label-rm ${rival}`;
  }
  if (accessOf(spec.annotations) === "replace" && (schedule !== "manual" || !hasNoReplicas(spec))) {
    return `skein.volume.access=replace overwrites data, so it needs ${SCHEDULE_LABEL}=manual and --replicas 0; start it with skein job run ${nameOf({ spec })}`;
  }
  return undefined;
}

/** Warns of a stored schedule that would be refused as a new value. */
export function scheduleWarnings(spec: ServiceSpec | undefined): string[] {
  const schedule = scheduleOf(spec);
  return typeof schedule === "object" && schedule.ambiguity
    ? [`in the schedule '${schedule.text}', ${schedule.ambiguity}`]
    : [];
}

/** The warnings for a client that may expect its change to run the job, as it would on Docker. */
export function noRunWarnings(before: ServiceSpec | undefined, spec: ServiceSpec | undefined): string[] {
  if (!keepsRun(before, spec)) return [];
  const name = nameOf({ spec });
  const schedule = scheduleOf(spec);
  if (!schedule) return [`job ${name} was not run; without ${SCHEDULE_LABEL}, every further update runs it`];
  // Restore jobs are manual and have no replicas. Do not advise running one on every deploy.
  if (schedule === "manual" && hasNoReplicas(spec) && (!before || hasNoReplicas(before))) return [];
  const isSuspended = schedule !== "manual" && hasNoReplicas(spec);
  const state = isSuspended ? "zero replicas suspend its schedule" : `it has the label ${SCHEDULE_LABEL}`;
  return [`job ${name} was not run: ${state}. To run it now: skein job run ${name}`];
}
