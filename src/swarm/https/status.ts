/** The state of each domain, for `skein https ls`, `skein deploy`, the console and the findings. It contains no key. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isLoopback, plainIp } from "../../base/net/address.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import { isProxyNetwork } from "../../base/net/https-labels.ts";
import { shown } from "../../base/text.ts";
import { httpsCalls } from "../calls/https-calls.ts";
import { isDesiredRunning, stateOf } from "../manager/common/tasks.ts";
import { movedClaims, usesEarlierPorts } from "../specs/earlier-ports.ts";
import { nameOf, nodeNameById } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import type { NodeCallers } from "../volumes/volume-search.ts";
import { proxyConfiguration } from "./haproxy.ts";
import { attemptsAt, isOverdue } from "./orders.ts";
import { type HttpsSettings, httpsSettings, outdatedProxies } from "./records.ts";
import {
  enabledSettings,
  type HttpsSource,
  keeperOf,
  labelDisagreements,
  type Site,
  type SiteRoute,
  servedSites,
  sitesOf,
} from "./sites.ts";
import { swarmAddresses } from "./trust.ts";
import type { DomainStatus, HttpsOptions, HttpsStatus } from "./types.ts";

export const optionsOf = ({ email, directory, directoryCa, image, constraints, trustedProxies }: HttpsOptions) => ({
  email,
  directory,
  directoryCa,
  image,
  constraints,
  trustedProxies,
});

function stateOfSite(
  site: Site,
  { directory }: HttpsSettings,
  now: number,
): Pick<DomainStatus, "state" | "reason" | "retryAt"> {
  const { certificate, problem, record, secret } = site;
  if (problem && !certificate) return { state: "failed", reason: problem };
  const isExpired = certificate !== undefined && certificate.facts.notAfter < now;
  if (secret !== undefined) return { state: isExpired ? "expired" : "valid", reason: problem ?? "" };
  const { error, nextAt, nextBlindAt } = attemptsAt(record, directory);
  const { dnsProblem } = record;
  const retry = error !== "" && { retryAt: dnsProblem ? Math.max(nextAt, nextBlindAt) : nextAt };
  const reason = [problem, dnsProblem, error].filter(Boolean).join("; ");
  // Behind NAT the test always fails, which does not matter as long as the CA succeeds.
  if (certificate) return { state: isExpired ? "expired" : "valid", reason: (problem ?? error) && reason, ...retry };
  return { state: dnsProblem ? "waiting-for-dns" : error ? "failed" : "pending", reason, ...retry };
}

const isRunning = (task: Task): boolean => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING;

export function httpsStatus(swarm: HttpsSource & Pick<ControlApi, "node" | "tasks">, now: number): HttpsStatus {
  const stored = httpsSettings(swarm);
  const settings = enabledSettings(swarm);
  const domains = (stored ? sitesOf(swarm, now) : []).flatMap((site): DomainStatus[] => {
    const { certificate, password, secret } = site;
    const claimOf = ({ domain, path, redirect, service, port }: SiteRoute) => ({
      domain,
      ...(path && { path }),
      ...(redirect && { redirect }),
      service: nameOf(service),
      serviceId: service.id,
      port,
    });
    const closed = typeof password?.users === "string" ? [`all requests are refused, because ${password.users}`] : [];
    const labelProblem = [...closed, ...labelDisagreements(site)].join("; ");
    const shared = {
      ...(secret !== undefined && { secret }),
      ...(password && { password: password.secret }),
      ...(labelProblem && { labelProblem }),
      ...(settings ? stateOfSite(site, settings, now) : { state: "disabled" as const, reason: "" }),
      ...(certificate && { certificate: certificate.facts }),
      isOverdue: certificate !== undefined && certificate.facts.notAfter >= now && isOverdue(certificate.facts, now),
    };
    return [
      ...site.routes.map((route) => ({ ...claimOf(route), ...shared })),
      ...site.rivals.map((rival) => ({
        ...claimOf(rival),
        state: "duplicate" as const,
        reason: `service ${nameOf(keeperOf(site, rival))} has this domain`,
        isOverdue: false,
      })),
    ];
  });
  return {
    enabled: settings !== undefined,
    isProxyMissing: !settings && Boolean(stored?.serviceId),
    isProxyDown:
      settings !== undefined && !swarm.tasks().some((task) => task.serviceId === settings.serviceId && isRunning(task)),
    ...(stored && { options: optionsOf(stored) }),
    proxyServiceId: settings?.serviceId ?? "",
    outdatedProxies: (settings ? outdatedProxies(swarm) : []).map((proxy) => ({
      ...proxy,
      node: nodeNameById(swarm, proxy.nodeId),
    })),
    domains,
  };
}

type Socket = { readonly address: string; readonly port: number };

/** Why connections to `port` at the task's `address` on the proxy's network reach none of its sockets. */
export function listenerProblem(sockets: readonly Socket[], address: string, port: number): string | undefined {
  const onPort = sockets.filter((socket) => socket.port === port);
  if (onPort.some((socket) => ["0.0.0.0", "::", address].includes(socket.address))) return undefined;
  if (onPort.length > 0) {
    const bound = shown(onPort.map(({ address: host }) => formatHostPort({ host, port })));
    return `it listens only on ${bound}, which the proxy cannot reach; make it listen on 0.0.0.0 (for Next.js, set HOSTNAME=0.0.0.0)`;
  }
  const others = [
    ...new Set(sockets.filter((socket) => !isLoopback(socket.address)).map((socket) => `${socket.port}`)),
  ];
  if (others.length === 0) return `it does not listen on port ${port} yet`;
  return `it listens on port ${shown(others)}, not on ${port}; the label must name the container's port`;
}

/** Adds what only the nodes know: what the proxies serve, and whether one task of each service listens for them. */
export async function probedStatus(control: ControlApi, caller: NodeCallers, now: number, signal: AbortSignal) {
  const status = httpsStatus(control, now);
  const settings = enabledSettings(control);
  if (!settings) return status;
  const running = Map.groupBy(control.tasks().filter(isRunning), ({ serviceId }) => serviceId);
  const { hash } = proxyConfiguration(settings, servedSites(control, now), swarmAddresses(control));
  const ask = ({ nodeId }: Task) => caller(nodeId, signal);
  const proxies = (running.get(settings.serviceId) ?? []).map((task) =>
    ask(task)(httpsCalls.configure, { taskId: task.id }).catch(() => undefined),
  );
  const sockets = new Map<string, Promise<Socket[] | null>>();
  const domains = status.domains.map(async (domain): Promise<DomainStatus> => {
    if (domain.redirect) return domain;
    const [task] = running.get(domain.serviceId) ?? [];
    if (!task) return { ...domain, unreachable: "it has no running task" };
    const attachment = task.networks.find(({ network }) => isProxyNetwork(network?.spec?.annotations?.labels));
    if (!attachment) return { ...domain, unreachable: "its tasks have not joined the proxy's network yet" };
    if (!sockets.has(task.id))
      sockets.set(
        task.id,
        ask(task)(httpsCalls.sockets, { taskId: task.id }).catch(() => null),
      );
    const found = await sockets.get(task.id);
    const service = control.service(task.serviceId);
    const { port } =
      (service && usesEarlierPorts(task, service) ? movedClaims(service) : []).find(
        (claim) => claim.domain === domain.domain && claim.path === (domain.path ?? ""),
      ) ?? domain;
    const unreachable = found && listenerProblem(found, plainIp(attachment.addresses[0] ?? ""), port);
    return unreachable ? { ...domain, unreachable } : domain;
  });
  const current = (await Promise.all(proxies)).filter((served) => served?.hash === hash).length;
  return { ...status, proxies: { running: proxies.length, current }, domains: await Promise.all(domains) };
}
