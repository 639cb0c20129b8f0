/**
 * Identifies the versions of a service, and reads what the leader has recorded about them (`proof-records.ts`). A
 * version is "proven" once one of its tasks has kept running for the update's monitor period, or at most a minute. This
 * module is pure.
 */
import { createHash } from "node:crypto";
import { create, toJson } from "@bufbuild/protobuf";
import type { Service, Task, VersionProof } from "#proto/docker/swarmkit/objects_pb.js";
import { type ServiceSpec, type TaskSpec, TaskSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { type Annotations, UpdateConfig_FailureAction } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { labelValue, taskLabelsKey } from "../../../../base/labels/values.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { durationMs, UPDATE_MONITOR_MS } from "../../defaults.ts";
import { isJob } from "../../tasks.ts";
import { canonicalTaskSpec } from "../tasks/canonical-spec.ts";
import { isRolledBack } from "../updates/update-status.ts";

const MAX_PROOF_MS = 60_000;
/** A version keeps its proof through any crashes once a task has run for this long. */
export const ESTABLISHED_MS = 600_000;
const DIGEST_LENGTH = 16;

const shortDigest = (text: string): string => createHash("sha256").update(text).digest("hex").slice(0, DIGEST_LENGTH);

function withSortedKeys(_key: string, value: unknown): unknown {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([first], [second]) => (first < second ? -1 : 1)));
}

/** Where a task runs, and how its node gets the image, is not part of its version. */
const specDigest = memoize((given: TaskSpec): string => {
  const spec = canonicalTaskSpec(given, { case: undefined });
  const container = containerOf(spec);
  const imageIds = container?.imagePin?.variants.map(({ id }) => id).sort();
  spec.placement = undefined;
  if (container) Object.assign(container, { pullOptions: undefined, imagePin: undefined });
  return shortDigest(JSON.stringify([toJson(TaskSpecSchema, spec), imageIds], withSortedKeys));
});

const labelsDigest = memoize(({ labels }: Annotations): string => shortDigest(taskLabelsKey(labels)));
const emptySpec = create(TaskSpecSchema);

const versionKey = (spec: TaskSpec | undefined, annotations: Annotations | undefined): string =>
  specDigest(spec ?? emptySpec) + (annotations ? labelsDigest(annotations) : "");

/** A key that identifies the spec's version. It is equal for specs whose tasks run the same thing. */
export const specVersionKey = (spec: ServiceSpec | undefined): string => versionKey(spec?.task, spec?.annotations);

export function taskVersionKey(service: Service, task: Task): string {
  const isFromSpec = !task.keptVersion && task.specVersion && task.specVersion.index === service.specVersion?.index;
  return isFromSpec ? specVersionKey(service.spec) : versionKey(task.spec, task.serviceAnnotations);
}

/** How long a task must stay RUNNING to prove its version. */
export const proofPeriodMs = ({ spec }: Service): number =>
  Math.min(durationMs(spec?.update?.monitor, UPDATE_MONITOR_MS), MAX_PROOF_MS);

export const findProof = (service: Service, key: string): VersionProof | undefined =>
  service.proofs?.versions.find((proof) => proof.key === key);

/** Whether the version `key` is proven. The default is the version of the service's current spec. */
export function isVersionProven(service: Service, key = specVersionKey(service.spec)): boolean {
  const proof = findProof(service, key);
  return proof !== undefined && (proof.established || (proof.passed && !proof.crashing));
}

/** A version that once ran for ten minutes can be both proven and crashing. */
export const isVersionCrashing = (service: Service, key = specVersionKey(service.spec)): boolean =>
  findProof(service, key)?.crashing ?? false;

/** Whether the service's version must prove itself before the earlier ones are given up. */
export const awaitsProof = (service: Service): boolean =>
  !isJob(service) &&
  !isRolledBack(service) &&
  labelValue(service.spec?.annotations?.labels, "skein.update.trial") === "true" &&
  service.spec?.update?.failureAction !== UpdateConfig_FailureAction.CONTINUE &&
  !isVersionProven(service);
