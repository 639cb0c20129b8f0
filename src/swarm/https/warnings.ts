/** What a client should know about the domains of a service that it has just written. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { domainLabels, domainsOf, PASSWORD_LABEL } from "../../base/net/https-labels.ts";
import { isLost, stateOf } from "../manager/common/tasks.ts";
import { nameOf, nodeNameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { domainClaims, enabledSettings, type HttpsSource, keeperOf, labelDisagreements } from "./sites.ts";

type WarningSource = HttpsSource & Pick<ControlApi, "node" | "tasks">;

const labelsOf = (service: Service | undefined) => service?.spec?.annotations?.labels ?? {};

export function httpsWarnings(service: Service, swarm: WarningSource, before?: Service): string[] {
  if (domainsOf(labelsOf(service)).length === 0) return [];
  const settings = enabledSettings(swarm);
  if (!settings) return [`the domains of ${nameOf(service)} are not served until 'skein https enable'`];
  return [...claimWarnings(service, swarm), ...passwordWarnings(service, before, settings.serviceId, swarm)];
}

function* passwordWarnings(service: Service, before: Service | undefined, proxyId: string, swarm: WarningSource) {
  const labels = labelsOf(service);
  const earlier = labelsOf(before)[PASSWORD_LABEL];
  if (!(PASSWORD_LABEL in labels)) {
    if (earlier) yield `service ${nameOf(service)} has lost its label ${PASSWORD_LABEL}`;
    return;
  }
  for (const { targetPort } of service.spec?.endpoint?.ports ?? []) {
    if (domainLabels(labels).some(({ port }) => port === targetPort))
      yield `port ${targetPort} of ${nameOf(service)} is also published, and needs no password there`;
  }
  if (!before || earlier === labels[PASSWORD_LABEL]) return;
  const running = swarm.tasks().filter((task) => task.serviceId === proxyId && stateOf(task) === TaskState.RUNNING);
  for (const node of running.flatMap(({ nodeId }) => swarm.node(nodeId) ?? []).filter(isLost))
    yield `node ${nodeNameOf(node)} is down; if its proxy still runs, it does not ask for the new password`;
}

function claimWarnings(service: Service, swarm: HttpsSource): string[] {
  const isOwn = (route: { readonly service: Service }) => route.service.id === service.id;
  return domainClaims(swarm).flatMap((site) => [
    ...site.rivals
      .filter(isOwn)
      .map(
        (rival) =>
          `domain ${site.domain}${rival.path} stays with service ${nameOf(keeperOf(site, rival))} until that service gives it up`,
      ),
    ...(site.routes.some(isOwn) ? labelDisagreements(site) : []),
  ]);
}
