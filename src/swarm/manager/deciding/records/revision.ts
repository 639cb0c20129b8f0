/** Identifies a version of a service: what its tasks run. This module is pure. */
import { createHash } from "node:crypto";
import { create, toJson } from "@bufbuild/protobuf";
import type { Service, Task, Endpoint } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ServiceSpec,
  type TaskSpec,
  TaskSpecSchema,
  EndpointSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import type { Annotations } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { taskLabelsKey } from "../../../../base/labels/values.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { canonicalTaskSpec } from "./canonical-spec.ts";
import { sameList } from "../../../../base/collections/list.ts";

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

export const versionKey = (spec: TaskSpec | undefined, annotations: Annotations | undefined): string =>
  specDigest(spec ?? emptySpec) + (annotations ? labelsDigest(annotations) : "");

/** A key that identifies the spec's version. It is equal for specs whose tasks run the same thing. */
export const specVersionKey = (spec: ServiceSpec | undefined): string => versionKey(spec?.task, spec?.annotations);

export function taskVersionKey(service: Service, task: Task): string {
  const isFromSpec = !task.keptVersion && task.specVersion && task.specVersion.index === service.specVersion?.index;
  return isFromSpec ? specVersionKey(service.spec) : versionKey(task.spec, task.serviceAnnotations);
}

export const noEndpoint = create(EndpointSpecSchema);

/** Sorted, because order means nothing, and a new Docker leader lists a service's ports in another. */
export const portKeys = ({ ports }: Pick<Endpoint, "ports">): string[] =>
  ports.map((port) => `${port.protocol} ${port.targetPort} ${port.publishedPort} ${port.publishMode}`).sort();

export const isSameEndpointSpec = (a = noEndpoint, b = noEndpoint): boolean =>
  a.mode === b.mode && sameList(portKeys(a), portKeys(b));
