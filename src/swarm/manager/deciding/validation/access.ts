/** Validates the spec of a backup or restore job, which has the label `skein.volume.access`. This module is pure. */
import { create } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { RestartPolicy_RestartCondition } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../base/labels/values.ts";
import { accessedVolumes, accessOf } from "../../../volumes/access.ts";

export function accessProblem(spec: ServiceSpec): string | undefined {
  const access = accessOf(spec.annotations);
  if (access === "none") return undefined;
  const label = `skein.volume.access=${access}`;
  if (spec.mode.case !== "replicatedJob") return `${label} needs --mode replicated-job`;
  const volumes = accessedVolumes({ ...create(TaskSchema), spec: spec.task, serviceAnnotations: spec.annotations });
  if (!volumes.some(({ writable }) => writable || access !== "replace")) {
    return `${label} needs a ${access === "replace" ? "writable " : ""}mount of a named local volume`;
  }
  if (access === "replace" && volumes.some(({ writable, mount }) => writable && mount.volumeOptions?.subpath)) {
    return `${label} replaces whole volumes, and cannot mount a subpath`;
  }
  if (access !== "live") {
    if (spec.mode.value.totalCompletions > 1n) return `${label} allows one replica`;
    const { condition, maxAttempts = 0n } = spec.task?.restart ?? {};
    if (condition !== RestartPolicy_RestartCondition.NONE && maxAttempts === 0n) {
      return `${label} needs --restart-condition none or --restart-max-attempts, or a failing job would never let go of the volume`;
    }
    if (labelValue(spec.annotations?.labels, "skein.volume.timeout") === 0) return "skein.volume.timeout must not be 0";
  }
  return undefined;
}
