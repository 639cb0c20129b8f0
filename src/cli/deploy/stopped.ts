/** Finds the services whose tasks have ended permanently. An unchanged spec would leave them stopped. This file is pure. */
import type { NamedVerdict } from "../../diagnostics/rows/types.ts";
import { mustComplete, type StackDraft } from "./translate/draft.ts";

/**
 * Returns the names of the stopped services that this deploy starts again, as `compose up` would. A service that may be
 * a finished script, or that still has a running replica, only gets a note.
 */
export function servicesToStart(stack: StackDraft, verdicts: readonly NamedVerdict[]): string[] {
  return stack.services.flatMap((service) => {
    const { existing } = service;
    const verdict = verdicts.find(({ name }) => name === existing?.Name);
    if (!existing || !verdict || Object.keys(existing.Mode).some((mode) => mode.endsWith("Job"))) return [];
    const running = verdict.serving.reduce((sum, { tasks }) => sum + tasks, 0);
    // The verdict also counts a server that has exited with status 0 as failed.
    const hasFailed = verdict.cause === "stopped";
    const hasExited = verdict.state === "ready" && running < verdict.wanted && !mustComplete(service, stack);
    if (!hasFailed && !hasExited) return [];
    if (service.getsDefaults && running === 0 && hasFailed) return verdict.name;
    stack.findings.note(
      service.place,
      `a task has ended and is not restarted; to run it again unchanged, use docker service update --force ${verdict.name}`,
    );
    return [];
  });
}
