/** Limits on a service, so that a mistyped number cannot exhaust a manager's memory. This module is pure. */
import { toBinary } from "@bufbuild/protobuf";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { formatSize } from "../../../../base/size.ts";

const MAX_SPEC_BYTES = 2 ** 20;
const MAX_REPLICAS = 5_000;
const MAX_REPLICAS_PER_NODE = 100;
/** Every task has a copy of the spec, so a larger one lowers the limit of replicas in proportion. */
const USUAL_SPEC_BYTES = 16 * 1024;

/** How many tasks the spec asks for at a time. */
function replicasOf({ mode }: ServiceSpec): bigint {
  if (mode.case === "replicated") return mode.value.replicas;
  if (mode.case !== "replicatedJob") return 0n;
  const { maxConcurrent, totalCompletions } = mode.value;
  return maxConcurrent > 0n && maxConcurrent < totalCompletions ? maxConcurrent : totalCompletions;
}

const bytesOf = (spec: ServiceSpec): number => toBinary(ServiceSpecSchema, spec).length;

/** Says which limit the spec exceeds. A service that is above a limit already may stay there. */
export function limitProblem(spec: ServiceSpec, stored: ServiceSpec | undefined, nodes: number): string | undefined {
  const bytes = bytesOf(spec);
  if (bytes > MAX_SPEC_BYTES && !(stored && bytesOf(stored) > MAX_SPEC_BYTES))
    return `the service's spec has ${formatSize(bytes)}, and the limit is ${formatSize(MAX_SPEC_BYTES)}; put large contents into configs`;
  const allowed = (specBytes: number) =>
    Math.floor(Math.max(MAX_REPLICAS, MAX_REPLICAS_PER_NODE * nodes) * Math.min(1, USUAL_SPEC_BYTES / specBytes));
  const replicas = replicasOf(spec);
  if (replicas <= allowed(bytes)) return undefined;
  if (stored && replicas <= replicasOf(stored) && replicasOf(stored) > allowed(bytesOf(stored))) return undefined;
  const size = bytes > USUAL_SPEC_BYTES ? ` with a spec of ${formatSize(bytes)}` : "";
  return `${replicas} replicas are too many: in this swarm, a service${size} can have at most ${allowed(bytes)}`;
}
