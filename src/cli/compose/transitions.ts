/** Stops and starts services in the order of their dependencies, and waits for the results. */
import { messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import type { Clock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import type { ServiceActivity } from "../../swarm/status/service-activity.ts";
import { dependsOn, type ProjectMember } from "./members.ts";

const POLL_MS = 250;
/** How long the managers may be unreachable, as in an election. */
const OUTAGE_MS = 60_000;
/** How long a service may find no node, or keep failing, before its start has failed. */
const SETBACK_MS = 45_000;
const DEFAULT_START_TIMEOUT_MS = 600_000;

export interface ServiceControl {
  change(name: string, action: "stop" | "start" | "restart"): Promise<ServiceActivity>;
  read(name: string): Promise<ServiceActivity>;
  say(line: string): void;
  readonly clock: Clock;
  /** Limits each wait for a start; 0 for no limit. */
  readonly startTimeoutMs?: number | undefined;
}

/** Polls a service until `isDone` returns true or throws. */
async function follow(control: ServiceControl, name: string, isDone: (activity: ServiceActivity) => boolean) {
  const { clock } = control;
  let answeredAt = clock.steady();
  const check = async () => {
    const activity = await control.read(name).catch((error) => {
      const isGone = error instanceof SkeinError && error.code === "notFound";
      if (isGone || clock.steady() - answeredAt > OUTAGE_MS) throw error;
    });
    if (!activity) return false;
    answeredAt = clock.steady();
    return isDone(activity);
  };
  await pollUntil(check, { clock, delayMs: POLL_MS });
}

/** Lets every job end before it throws, so that a failure leaves no work going on behind it. */
async function settleAll(jobs: readonly Promise<unknown>[]): Promise<void> {
  const errors = (await Promise.allSettled(jobs)).flatMap((job) => (job.status === "rejected" ? [job.reason] : []));
  if (errors.length > 0) throw unavailable([...new Set(errors.map(messageOf))].join("\n"));
}

/** Calls `work` once for each member, with a promise for the work of those that come before it. */
function inOrder(
  members: readonly ProjectMember[],
  comesBefore: (other: ProjectMember, member: ProjectMember) => boolean,
  work: (member: ProjectMember, earlier: Promise<void>) => Promise<void>,
): Promise<void>[] {
  const jobs = new Map<ProjectMember, Promise<void>>();
  const visit = (member: ProjectMember, path: readonly ProjectMember[]): Promise<void> => {
    const earlier = () =>
      members.flatMap((other) =>
        comesBefore(other, member) && !path.includes(other) ? visit(other, [...path, other]) : [],
      );
    const job = jobs.get(member) ?? work(member, settleAll(earlier()));
    jobs.set(member, job);
    return job;
  };
  return members.map((member) => visit(member, [member]));
}

async function stopOne(control: ServiceControl, name: string): Promise<void> {
  await control.change(name, "stop");
  await follow(control, name, ({ stopped, tasks }) => {
    if (!stopped) throw unavailable(`${name} was started again while it was stopping`);
    if (tasks.some(({ nodeDown }) => !nodeDown)) return false;
    const doubt = `${name} may still run on ${[...new Set(tasks.map(({ node }) => node))].join(" and ")}, which is down`;
    // A script that copies the data next must not continue.
    if (tasks.some(({ stateful }) => stateful)) throw unavailable(`${doubt}; it stops when the node returns`);
    control.say(tasks.length > 0 ? `warning: ${doubt}` : `${name} has stopped`);
    return true;
  });
}

/** Stops each service after those that depend on it, even if their stop could not be confirmed. */
export const stopInOrder = (control: ServiceControl, members: readonly ProjectMember[]): Promise<void> =>
  settleAll(
    inOrder(members, dependsOn, async ({ name }, earlier) => {
      await earlier.catch(() => {});
      await stopOne(control, name);
    }),
  );

const phasesMeeting: Record<string, readonly ServiceActivity["phase"][]> = {
  service_started: ["started", "running", "completed"],
  service_healthy: ["running", "completed"],
  service_completed_successfully: ["completed"],
};

/** Waits until the service meets a condition of `depends_on`. Failures that are in `before` already do not count. */
async function awaitCondition(control: ServiceControl, before: ServiceActivity, condition: string): Promise<void> {
  const { clock, startTimeoutMs = DEFAULT_START_TIMEOUT_MS } = control;
  const { name } = before;
  const begunAt = clock.steady();
  const known = new Set(before.failures.map(({ id }) => id));
  let firstFailureAt: number | undefined;
  let unblockedAt = begunAt;
  await follow(control, name, ({ stopped, phase, reason, failures }) => {
    if (phasesMeeting[condition]?.includes(phase)) return true;
    if (stopped) throw unavailable(`${name} was stopped again while it was starting`);
    if (phase === "failed") throw unavailable(`${name} has failed: ${reason}`);
    const now = clock.steady();
    const failure = failures.findLast(({ id }) => !known.has(id));
    for (const { id } of failures) known.add(id);
    if (failure) firstFailureAt ??= now;
    if (failure && now - (firstFailureAt ?? now) > SETBACK_MS)
      throw unavailable(`${name} keeps failing: ${failure.error}`);
    if (phase !== "blocked") unblockedAt = now;
    const isLate = now - unblockedAt > SETBACK_MS || (startTimeoutMs > 0 && now - begunAt > startTimeoutMs);
    if (isLate) throw unavailable(`${name} is not ready, and the swarm keeps trying${reason && `: ${reason}`}`);
    return false;
  });
}

/**
 * Starts or restarts each member once its dependencies among the members meet their conditions. Returns a function
 * that waits for a member's condition.
 */
export async function startInOrder(
  control: ServiceControl,
  members: readonly ProjectMember[],
  action: "start" | "restart",
): Promise<(key: string, condition: string) => Promise<void>> {
  const begun = new Map<string, ServiceActivity>();
  const awaitMember = async (key: string, condition: string) => {
    const before = begun.get(key);
    if (before) await awaitCondition(control, before, condition);
  };
  const start = async ({ key, name, dependencies }: ProjectMember, earlier: Promise<void>) => {
    await earlier;
    await settleAll(dependencies.map((dependency) => awaitMember(dependency.key, dependency.condition)));
    const activity = await control.change(name, action);
    if (activity.phase !== "running" && activity.phase !== "completed") control.say(`${name} is starting`);
    begun.set(key, activity);
  };
  await settleAll(inOrder(members, (other, member) => dependsOn(member, other), start));
  return awaitMember;
}

/** Like `startInOrder`, and then waits until every member runs or has completed. */
export async function startAndWait(
  control: ServiceControl,
  members: readonly ProjectMember[],
  action: "start" | "restart",
): Promise<void> {
  const awaitMember = await startInOrder(control, members, action);
  await settleAll(
    members.map(async ({ key, name }) => {
      await awaitMember(key, "service_healthy");
      control.say(`${name} has ${action}ed`);
    }),
  );
}

/** Starts these dependencies of `member`, and waits until they meet its conditions. */
export async function startDependencies(
  control: ServiceControl,
  member: ProjectMember,
  dependencies: readonly ProjectMember[],
): Promise<void> {
  const awaitMember = await startInOrder(control, dependencies, "start");
  await settleAll(member.dependencies.map(({ key, condition }) => awaitMember(key, condition)));
}
