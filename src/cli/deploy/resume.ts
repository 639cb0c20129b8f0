/** Stops services for a copy, and starts the stopped ones, as `compose up` would. */
import type { EngineAddress } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { projectMembers } from "../compose/members.ts";
import { serviceControl } from "../compose/service-control.ts";
import { startInOrder, stopInOrder } from "../compose/transitions.ts";
import { writeStderr } from "../output.ts";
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
