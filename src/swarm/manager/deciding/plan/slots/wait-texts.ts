/** What `service ps` shows for a task that waits. */
import { taskContainerName } from "../../../../specs/templates.ts";
import type { WaitReason } from "./slot.ts";

const texts = {
  turn: "waiting for its turn to move: another replica is moving or not running",
  delay: "waiting for its turn to move: the update delay or monitor period has not passed",
  update: "waiting for the service's update before it moves",
  "rest of the drain": "waiting for the other tasks of its drained node to move; it cannot move, and stops last",
  "drain deadline": "waiting for the drain's deadline: its replacement exited and is not restarted",
  "successor to run": "waiting for its replacement to run",
  "successor's node": "waiting for its replacement to get a node",
  "successor's image": "waiting for its replacement's node to get the image",
  "own stop": "its replacement is waiting for it to stop",
};

const ROOM_WAIT = "update waiting for a node that can take the new task: ";

/** Why no node can take the task's replacement, if the task keeps running for that reason. */
export const lackOfRoom = ({ waitReason }: { readonly waitReason: string }): string | undefined =>
  waitReason.startsWith(ROOM_WAIT) ? waitReason.slice(ROOM_WAIT.length) : undefined;

const FAILED_ATTEMPT = "; the last attempt failed: ";

/** Why a node could not fetch or start the task's replacement, if that is being retried. */
export const failedAttempt = ({ waitReason }: { readonly waitReason: string }): string | undefined =>
  waitReason.split(FAILED_ATTEMPT)[1];

const TRIAL_WAITS = {
  trial: "update waiting for the new version to pass its trial",
  "failed trial": "the new version has failed its trial; deploy a fix or roll back",
};

/** The text that names the way forward, if the task keeps an earlier version because of a trial. */
export const trialWait = ({ waitReason }: { readonly waitReason: string }): string | undefined =>
  Object.values(TRIAL_WAITS).some((text) => waitReason.startsWith(text)) ? waitReason : undefined;

export function waitText(reason: WaitReason): string {
  if ("service" in reason) {
    const command = `docker service update --label-add skein.update.trial=false ${reason.service}`;
    return `${TRIAL_WAITS[reason.for]}. To update without a trial, run: ${command}`;
  }
  if (reason.for === "room") return ROOM_WAIT + reason.refusal;
  if (reason.for === "image" || reason.for === "check") {
    const waiting = `waiting for node ${reason.node} to ${reason.for === "image" ? "fetch the image" : "check the new task"}`;
    return reason.error === undefined ? waiting : waiting + FAILED_ATTEMPT + reason.error;
  }
  if (reason.for === "predecessor") return `waiting for task ${taskContainerName(reason.predecessor)} to stop`;
  return reason.for === "prerequisite" ? `update ${reason.text}` : texts[reason.for];
}
