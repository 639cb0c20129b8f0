/**
 * A domain's label applies at once, but a release that changes its port replaces the tasks one by one, or fails. Until then
 * the tasks of the previous version get their requests on that version's port. Pure.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize } from "../../base/collections/memo.ts";
import { claimsOf, type DomainClaim, EARLIER_PORTS_LABEL } from "../../base/net/https-labels.ts";
import { specVersionKey, taskVersionKey } from "../manager/deciding/records/revision.ts";

/** The previous version's claims that now have another port. A change of the label alone is no new version. */
export const movedClaims = memoize(({ spec, previousSpec }: Service): DomainClaim[] => {
  const claims = claimsOf(spec?.annotations?.labels);
  const moved = claimsOf(claims.length > 0 ? previousSpec?.annotations?.labels : {}).filter(
    ({ domain, path, port, redirect }) =>
      !redirect && claims.some((claim) => claim.domain === domain && claim.path === path && claim.port !== port),
  );
  return moved.length > 0 && specVersionKey(spec) !== specVersionKey(previousSpec) ? moved : [];
});

export const usesEarlierPorts = (task: Task, service: Service): boolean =>
  movedClaims(service).length > 0 && taskVersionKey(service, task) === specVersionKey(service.previousSpec);

/** The task as its node gets it, which must admit the proxy to those ports. */
export function withEarlierPorts(task: Task, service: Service | undefined): Task {
  const { serviceAnnotations: own } = task;
  if (!own || !service || !usesEarlierPorts(task, service)) return task;
  const ports = [...new Set(movedClaims(service).map(({ port }) => port))].join();
  return { ...task, serviceAnnotations: { ...own, labels: { ...own.labels, [EARLIER_PORTS_LABEL]: ports } } };
}
