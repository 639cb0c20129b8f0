/** The warning in the response to an update that cannot proceed, because no node can take a new task. */
import { equals } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { isJob } from "../../swarm/manager/common/tasks.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi, Preview } from "../../swarm/types.ts";

/** Previews the update, and warns if it is blocked. `service` is the service before the update. */
export function blockedUpdateWarnings(
  service: Service,
  version: bigint,
  spec: ServiceSpec,
  isRollback: boolean,
  control: Pick<ControlApi, "previewService">,
): string[] {
  if (isJob(service)) return [];
  // Most services of a deploy are unchanged and have no earlier update to continue, so they need no preview.
  if (!isRollback && !service.updateStatus && service.spec && equals(ServiceSpecSchema, service.spec, spec)) return [];
  let preview: Preview;
  try {
    preview = control.previewService(service.id, version, spec, isRollback);
  } catch {
    // Ignore the error: only the leader may refuse the update, because this manager's replica can be out of date.
    return [];
  }
  if (preview.blockedBy === undefined) return [];
  const outcome = preview.startFirst
    ? "With start-first, the old task keeps running, and keeps its host ports and reservations; stop-first frees them"
    : "The old task keeps running until a node can take the new one";
  const kind = isRollback ? "rollback" : "update";
  return [`the ${kind} of service ${nameOf(service)} cannot proceed: ${preview.blockedBy}. ${outcome}`];
}
