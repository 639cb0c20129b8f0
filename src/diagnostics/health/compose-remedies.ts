/** The remedies that change a service's spec, worded for a service of a Compose project. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { composeAdvice, isComposeService } from "../../swarm/specs/compose-services.ts";
import { withoutWaitingMark } from "../../swarm/specs/start-order.ts";
import type { ProblemCode } from "./findings.ts";
import type { Finding } from "./types.ts";

const edits: ReadonlyMap<string, string> = new Map<ProblemCode, string>([
  ["service-memory", "Raise `mem_limit` or `deploy.resources.limits.memory`"],
  ["service-rerun", "A server must stay in the foreground. If it is meant to run once, set `restart: on-failure`"],
  ["service-exited", "Give a server `restart: always`, or remove a script's `ports` and `healthcheck`"],
  ["service-resources", "Add a node, or lower `mem_reservation` or `deploy.resources.reservations`"],
  ["service-placement", "Add a node that fits it, or change `deploy.placement`"],
  ["listener-missing", "Make the program listen on the target port, or correct `ports`"],
  [
    "volume-unpinned",
    "Set `skein.placement.stay` under `deploy.labels`, to `false` if the nodes share the volume and else to `true`",
  ],
]);

export function withComposeRemedy(found: Finding, services: readonly Service[]): Finding {
  const service = found.kind === "service" && services.find(({ id }) => id === found.about);
  if (!service || !isComposeService(service)) return found;
  const edit = edits.get(found.code);
  return { ...found, why: withoutWaitingMark(found.why), ...(edit && { remedy: `${composeAdvice(edit)}.` }) };
}
