/** Stops services for a copy or a job, and starts the stopped ones, as `compose up` would. */
import type { EngineAddress } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { systemClock } from "../../base/time/clock.ts";
import { hasWaitingText } from "../../swarm/specs/start-order.ts";
import { projectMembers } from "../compose/members.ts";
import { serviceControl } from "../compose/service-control.ts";
import { startInOrder, stopInOrder } from "../compose/transitions.ts";
import { writeStderr } from "../output.ts";
import { watchRelease } from "../release-watch.ts";
import { readVerdicts } from "../wait.ts";
import type { JobWriter } from "./plan.ts";
import { readDecoded } from "./survey.ts";
import type { ComposeProject } from "./translate/project.ts";

export async function stopServices(target: EngineAddress, project: ComposeProject, names: readonly string[]) {
  const members = projectMembers(project).filter(({ name }) => names.includes(name));
  await stopInOrder(serviceControl(target, {}), members);
}

/**
 * Runs after the specs were updated, so that the old version does not start first. A failure is only printed, because
 * the wait for the release explains it better.
 */
export async function resumeServices(target: EngineAddress, project: ComposeProject, stopped: readonly string[]) {
  const members = projectMembers(project).filter(({ name }) => stopped.includes(name));
  await startInOrder(serviceControl(target, {}), members, "start").catch((error) =>
    writeStderr(`skein: ${messageOf(error)}\n`),
  );
}

const serviceUpdate = struct({ UpdateStatus: struct({ Message: str }) });

export function reportStillStopped({ name, jobs, isIdle }: JobWriter): void {
  writeStderr(
    `${name} stays stopped, because ${jobs.join(" and ")} ${isIdle ? "did not complete" : "may have changed its data"}; ` +
      "to start it, deploy again, or use skein rollback\n",
  );
}

/**
 * Starts a service once its jobs have completed and its update no longer waits. A start does not wait for `skein.after`,
 * so an earlier one would bring the old version back. After a failure the service stays stopped, as under Compose.
 */
export async function resumeAfterJobs(
  target: EngineAddress,
  project: ComposeProject,
  writer: JobWriter,
  timeoutMs: number | undefined,
  signal: AbortSignal,
): Promise<void> {
  const read = async () => {
    const verdicts = await readVerdicts(target, project.name);
    const { UpdateStatus } = await readDecoded(target, `/services/${writer.name}`, serviceUpdate);
    const isWaiting =
      hasWaitingText(UpdateStatus.Message) ||
      verdicts.some(({ name, state }) => writer.jobs.includes(name) && state !== "ready");
    // The stopped service's own verdict is never ready, so the watch continues until the list is empty.
    return isWaiting ? verdicts.filter(({ name }) => name === writer.name || writer.prerequisites.includes(name)) : [];
  };
  const { result } = await watchRelease({ read, show() {}, timeoutMs, clock: systemClock, signal });
  if (result === "ready") await resumeServices(target, project, [writer.name]);
  else reportStillStopped(writer);
}
