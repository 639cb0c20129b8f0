/** Decides which of the current findings may become an alert, and how long each must last first. Pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { STOPPED_ON_REQUEST } from "../../swarm/manager/deciding/plan/slots/stops.ts";
import { stateOf, byAge } from "../../swarm/manager/common/tasks.ts";
import { hasWaitingText } from "../../swarm/specs/start-order.ts";
import { failureSpan, troubledTasks } from "../../swarm/status/failures.ts";
import { REBOOT_SINCE } from "../../swarm/status/host-shutdown.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { CRASH_LOOP_FAILURES } from "../health/service-findings.ts";
import type { Finding } from "../health/types.ts";
import type { ServiceState } from "../rows/rows.ts";

const LASTING_MS = 120_000;
/** The time allowed for what is slow even when all is well: a first pull, or a planned reboot. */
const SLOW_MS = 900_000;
/** A service has stopped crashing after this many of its mean intervals between crashes. */
const CALM_INTERVALS = 3;
const MIN_CALM_MS = 30_000;

/** Operators cause these on purpose. */
const intended = new Set(["node-inactive", "job-stopped"]);

export interface ProblemSighting {
  readonly key: string;
  readonly finding: Finding;
  /** How long the problem must last before it is posted. */
  readonly delayMs: number;
  /** Set while tasks start without an error. The time then counts only while this number stays the same. */
  readonly progress?: number;
}

export function sightingsOf(
  findings: readonly Finding[],
  services: readonly ServiceState[],
  swarm: Pick<ControlApi, "nodes" | "service" | "tasks">,
  now: number,
): ProblemSighting[] {
  const states = new Map(services.map((service) => [`service/${service.id}`, service]));
  const tasksByService = Map.groupBy(swarm.tasks(), ({ serviceId }) => serviceId);
  const drained = new Set(
    swarm
      .nodes()
      .filter(({ spec }) => spec?.availability === NodeSpec_Availability.DRAIN)
      .map(({ id }) => `node/${id}`),
  );
  const sightings = findings.flatMap((finding): ProblemSighting | ProblemSighting[] => {
    if (intended.has(finding.code)) return [];
    // The finding itself means that the errors have lasted.
    if (finding.code.startsWith("site-errors")) return { key: finding.id, finding, delayMs: 0 };
    const service = states.get(finding.id);
    const object = swarm.service(finding.about);
    if (service && object && !service.job) {
      const isDrained = drained.has(finding.causedBy ?? "");
      const tasks = tasksByService.get(service.id) ?? [];
      return serviceSightings(finding, service, { object, tasks, isDrained, now });
    }
    const isMaintained = finding.code === "node-down" && drained.has(finding.id);
    return { key: finding.id, finding, delayMs: isMaintained ? SLOW_MS : LASTING_MS };
  });
  // The label outlasts a command that was killed, so it counts only for as long as the delay.
  const isRebooting = ({ spec }: Node) =>
    Math.abs(now - Date.parse(spec?.annotations?.labels[REBOOT_SINCE] ?? "")) < SLOW_MS;
  return swarm.nodes().some(isRebooting) ? sightings.map((sighting) => ({ ...sighting, delayMs: SLOW_MS })) : sightings;
}

/**
 * A service has one finding for all its troubles. Its outage has a key of its own, so that it is posted even if a lesser
 * problem, such as last week's rollback, was posted before.
 */
function serviceSightings(
  finding: Finding,
  service: ServiceState,
  { object, tasks, isDrained, now }: { object: Service; tasks: readonly Task[]; isDrained: boolean; now: number },
): ProblemSighting[] {
  const { running, wanted, completed, failures, why, verdict, update } = service;
  const any = { key: finding.id, finding, delayMs: LASTING_MS };
  const outage = { ...any, key: `${finding.id}/outage` };

  // The failures' own times measure a crash loop, so the gaps between crashes reset nothing.
  const { firstAt, lastAt } = failureSpan(troubledTasks(object, tasks), now);
  const calmMs = Math.max(MIN_CALM_MS, (CALM_INTERVALS * (lastAt - firstAt)) / (failures - 1));
  const isCrashing = failures >= CRASH_LOOP_FAILURES && now - lastAt < calmMs;
  if (isCrashing && lastAt - firstAt >= LASTING_MS)
    return [any, outage].map((sighting) => ({ ...sighting, delayMs: 0 }));
  const all = running === 0 || isCrashing || verdict.cause === "crashing" ? [any, outage] : [any];

  const isShort = running + completed < wanted;
  const isAboutTasks = ["service-tasks", "service-memory", "service-host-memory"].includes(finding.code);
  const hasFailed = verdict.state === "failed" || update.state.endsWith("paused");
  // The finding recalls crashes for an hour, although the service works again.
  if (!isShort) return isAboutTasks && !hasFailed ? [] : all;
  if (isAboutTasks && !hasFailed && (why === "" || hasWaitingText(why))) {
    const last = tasks
      .filter((task) => stateOf(task) >= TaskState.RUNNING)
      .sort(byAge)
      .at(-1);
    // The start after a requested stop is no outage, and gets as long as a first start.
    const wasUp = last !== undefined && last.evictionReason !== STOPPED_ON_REQUEST;
    const starting = { delayMs: running === 0 && wasUp ? LASTING_MS : SLOW_MS, progress: verdict.done };
    return all.map((sighting) => ({ ...sighting, ...starting }));
  }
  return isDrained && running > 0 && !hasFailed ? [] : all;
}
