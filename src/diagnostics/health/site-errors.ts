/** Finds the domains most of whose requests fail, and the change with which that began. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { minOf, maxOf } from "../../base/collections/list.ts";
import { labelValue } from "../../base/labels/values.ts";
import { domainsOf } from "../../base/net/https-labels.ts";
import { ago } from "../../base/time/duration.ts";
import type { RouteTraffic } from "../../swarm/calls/stats-calls.ts";
import { isDesiredRunning, stateOf } from "../../swarm/manager/common/tasks.ts";
import { defaultRollbackTarget } from "../../swarm/releases/history.ts";
import { storedReleases } from "../../swarm/releases/records.ts";
import { stackOf } from "../../swarm/specs/start-order.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { SAMPLE_MS, TRAFFIC_PERIOD_MS, TRAFFIC_PERIODS } from "../stats/cells.ts";
import { aboutService, finding } from "./findings.ts";
import type { Finding } from "./types.ts";

/** Most requests must fail in each of this many periods in a row, so a scanner's burst raises nothing. */
const FAILING_PERIODS = 4;
const MIN_ERRORS = 10;
/** A rollout may take this long to reach the first requests. */
const ROLLOUT_MS = 900_000;
/** A release of other services, such as a database, is blamed only for errors that follow it this closely. */
const SIDE_EFFECT_MS = 120_000;

type Swarm = Pick<ControlApi, "named" | "tasks" | "internalSecrets">;
type Period = RouteTraffic["periods"][number];

const isFailing = ([requests, errors]: Period): boolean => 2 * errors > requests;
const sumOf = (periods: readonly (Period | undefined)[]): Period =>
  periods.reduce<Period>((sum, period) => [sum[0] + (period?.[0] ?? 0), sum[1] + (period?.[1] ?? 0)], [0, 0]);

/** The periods since most requests last succeeded, if they include two minutes of failures. A pause ends nothing. */
function failingPeriods(proxies: readonly RouteTraffic[]): Period[] | undefined {
  const length = maxOf(proxies.map(({ periods }) => periods.length));
  const all = Array.from({ length }, (_, index) => sumOf(proxies.map(({ periods }) => periods[index])));
  const working = all.findIndex((period) => period[0] > 0 && !isFailing(period));
  const recent = working < 0 ? all : all.slice(0, working);
  const hasLasted = recent.some((_, index) => {
    const run = recent.slice(index, index + FAILING_PERIODS);
    return run.length === FAILING_PERIODS && run.every(isFailing) && sumOf(run)[1] >= MIN_ERRORS;
  });
  return hasLasted ? recent : undefined;
}

interface Change {
  readonly ageMs: number;
  readonly text: string;
  readonly changesService: boolean;
  /** The kind of problem whose remedy undoes it. */
  readonly code: "site-errors" | "site-errors-release" | "site-errors-update";
}

/** The stack's latest release and the service's latest update. Going back from a rollback is not suggested. */
function latestChanges(swarm: Swarm, { spec, previousSpec, updateStatus }: Service, now: number): Change[] {
  const changes: Change[] = [];
  const releases = stackOf(spec) === "" ? [] : storedReleases(swarm, stackOf(spec));
  const release = releases.at(-1);
  if (release) {
    const code = defaultRollbackTarget(releases) && !release.restores ? "site-errors-release" : "site-errors";
    const changesService = release.changed.includes(spec?.annotations?.name ?? "");
    changes.push({ ageMs: now - release.atMs, text: `release ${release.number}`, changesService, code });
  }
  if (updateStatus?.startedAt) {
    const canGoBack = previousSpec && updateStatus.state < UpdateStatus_UpdateState.ROLLBACK_STARTED;
    const ageMs = now - 1000 * Number(updateStatus.startedAt.seconds);
    const code = canGoBack ? "site-errors-update" : "site-errors";
    changes.push({ ageMs, text: "its latest update", changesService: true, code });
  }
  return changes;
}

/** How long the errors have lasted at least, and the change with which they began, if that is known. */
function onsetOf(proxies: readonly RouteTraffic[], periods: readonly Period[], changes: readonly Change[]) {
  const workedAgoMs = minOf(proxies.flatMap(({ workedAgoMs: ms }) => ms ?? []));
  // A proxy that has had no request since an earlier outage still reports that one.
  const starts = proxies.flatMap(({ failingForMs: ms = -1 }) => (ms >= 0 && ms <= workedAgoMs ? ms : []));
  const seenMs = TRAFFIC_PERIOD_MS * periods.findLastIndex(isFailing);
  const failingForMs = maxOf(starts, seenMs);
  // If some requests succeed, only the periods show the beginning, and they do not reach far back.
  const isKnown = maxOf(starts) >= seenMs || periods.length < TRAFFIC_PERIODS;
  const lastGoodMs = Number.isFinite(workedAgoMs) ? Math.max(workedAgoMs, failingForMs) : failingForMs;
  const maxAgeMs = ({ changesService }: Change) =>
    changesService ? lastGoodMs + ROLLOUT_MS : failingForMs + SIDE_EFFECT_MS;
  const cause = changes.find((change) => isKnown && change.ageMs >= failingForMs && change.ageMs <= maxAgeMs(change));
  // A sample is dated by its end.
  return { lastedMs: failingForMs + SAMPLE_MS, cause };
}

function siteFinding(swarm: Swarm, proxies: readonly RouteTraffic[], now: number): Finding | undefined {
  const { service: name = "", domain = "" } = proxies[0] ?? {};
  const periods = failingPeriods(proxies);
  const service = periods && swarm.named("service", name);
  const labels = service?.spec?.annotations?.labels;
  if (!service || labelValue(labels, "skein.https.check") === "false" || !domainsOf(labels).includes(domain))
    return undefined;
  // A service without a running task is stopped on purpose, or has a finding of its own.
  const isRunning = swarm
    .tasks()
    .some((task) => task.serviceId === service.id && isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING);
  const changes = latestChanges(swarm, service, now);
  // Failures say nothing about a version that has had no request yet. It may even be newer than this reading.
  const silentMs = TRAFFIC_PERIOD_MS * periods.findIndex(isFailing);
  const isUntried = silentMs > 0 && changes.some(({ ageMs }) => ageMs > -ROLLOUT_MS && ageMs < silentMs);
  const { lastedMs, cause } = onsetOf(proxies, periods, changes);
  if (!isRunning || isUntried || lastedMs < FAILING_PERIODS * TRAFFIC_PERIOD_MS) return undefined;
  return finding(cause?.code ?? "site-errors", aboutService(service.id, name), {
    what: `most requests for ${domain} have failed with a status of 500 or more ${cause ? `since ${cause.text}` : `for ${ago(lastedMs)}`}`,
    key: `errors/${domain}`,
    stack: stackOf(service.spec),
  });
}

/** `traffic` has the routes of all proxies. */
export const siteErrorFindings = (swarm: Swarm, traffic: readonly RouteTraffic[], now: number): Finding[] =>
  [...Map.groupBy(traffic, ({ service, domain }) => `${service}/${domain}`).values()].flatMap(
    (proxies) => siteFinding(swarm, proxies, now) ?? [],
  );
