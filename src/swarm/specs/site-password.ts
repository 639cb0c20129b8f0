/** Keeps a site closed while its service changes between a version with a password and one without. Pure. */
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { domainsOf, PASSWORD_LABEL } from "../../base/net/https-labels.ts";

/** Returns `spec` with the password label of `locked`, or `spec` itself if it has one or has no domain. */
export function withPasswordOf(locked: ServiceSpec | undefined, spec: ServiceSpec): ServiceSpec {
  const password = locked?.annotations?.labels[PASSWORD_LABEL];
  const { annotations } = spec;
  if (!password || !annotations || PASSWORD_LABEL in annotations.labels || domainsOf(annotations.labels).length === 0)
    return spec;
  return { ...spec, annotations: { ...annotations, labels: { ...annotations.labels, [PASSWORD_LABEL]: password } } };
}
