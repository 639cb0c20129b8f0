/** The texts that describe the outcome of a service's deploy, shared by `skein wait` and the findings. Pure. */
import { count } from "../../base/text.ts";
import type { ServiceVerdict, VerdictCause } from "./types.ts";

export const causeTexts: Record<VerdictCause, string> = {
  done: "is ready",
  starting: "is starting",
  proving: "runs, and is watched for an early failure",
  completing: "has yet to complete",
  prerequisite: "waits for another service",
  blocked: "cannot proceed",
  "rolling-back": "update failed and is being rolled back",
  "rolled-back": "update failed and was rolled back",
  "update-paused": "update paused",
  "rollback-paused": "rollback paused",
  crashing: "keeps failing",
  rerunning: "keeps exiting with status 0 and being restarted",
  stopped: "has a task that ended and is not restarted",
  "job-failed": "its run failed",
};

/** The summaries of services that need nothing more, although no task of theirs runs. */
export const idleTexts = {
  empty: "has no replicas",
  scheduled: "runs on its schedule",
  manual: "runs on request",
} as const;

/** Describes the running tasks, such as "2 tasks of an earlier version (app:1)". */
export function servingText({ serving }: Pick<ServiceVerdict, "serving">): string {
  const parts = serving.map(({ tasks, image, latest }) => {
    return `${count(tasks, "task")} of ${latest ? "the latest" : "an earlier"} version (${image})`;
  });
  return parts.join(" and ") || "nothing";
}
