/** A manager's side of the check in `skein deploy`: has a proxy request the first page of each of a stack's domains. */
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { inParallel } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { labelValue } from "../../base/labels/values.ts";
import { isWildcardDomain } from "../../base/net/https-labels.ts";
import { httpsCalls } from "../calls/https-calls.ts";
import { isDesiredRunning, stateOf } from "../manager/common/tasks.ts";
import { stackOf } from "../specs/start-order.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import type { NodeCallers } from "../volumes/volume-search.ts";
import { domainClaims, enabledSettings, type SiteRoute } from "./sites.ts";
import type { FirstPage } from "./types.ts";

const CONCURRENCY = 32;

export async function firstPages(control: ControlApi, caller: NodeCallers, stack: string, signal: AbortSignal) {
  const settings = enabledSettings(control);
  if (!settings) return [];
  const tasks = Map.groupBy(control.tasks().filter(isDesiredRunning), ({ serviceId }) => serviceId);
  const isChecked = ({ service, domain, redirect }: SiteRoute) =>
    stackOf(service.spec) === stack &&
    !redirect &&
    !isWildcardDomain(domain) &&
    tasks.has(service.id) &&
    labelValue(service.spec?.annotations?.labels, "skein.https.check") !== "false";
  const routes = domainClaims(control).flatMap((claim) => claim.routes.filter(isChecked));
  const proxies = (tasks.get(settings.serviceId) ?? []).filter(
    (task) =>
      stateOf(task) === TaskState.RUNNING && control.node(task.nodeId)?.status?.state === NodeStatus_State.READY,
  );

  /** The proxies of earlier versions lack the call, so the next one is tried. */
  async function request(url: string): Promise<Pick<FirstPage, "status" | "error">> {
    let error = "no HTTPS proxy runs";
    for (const { id, nodeId } of proxies) {
      try {
        return await caller(nodeId, signal)(httpsCalls.page, { taskId: id, url });
      } catch (failure) {
        error = messageOf(failure);
      }
    }
    return { error };
  }

  const pages: FirstPage[] = [];
  await inParallel(routes, CONCURRENCY, async ({ domain, path, service }, index) => {
    const url = `https://${domain}${path || "/"}`;
    pages[index] = { url, service: nameOf(service), ...(await request(url)) };
  });
  return pages;
}
