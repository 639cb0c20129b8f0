/**
 * Labs of tests belong to a process: `SKEIN_LAB_OWNER` names it, also to the commands that it runs. When it is gone, however
 * it went, the lab is nobody's, and whoever runs tests next takes it down (orphans.ts). Labs of people have no owner and stay.
 */
import { type ProcessRef, processRef } from "../base/process/process.ts";

const VARIABLE = "SKEIN_LAB_OWNER";

/** From now on what is made here is this process's own. */
export function ownLabs(): void {
  const own = processRef(process.pid);
  if (own) process.env[VARIABLE] = `${own.pid}:${own.startTime}`;
}

export function ownerOf(env: NodeJS.ProcessEnv = process.env): ProcessRef | undefined {
  const [, pid, startTime] = /^(\d+):(\d+)$/.exec(env[VARIABLE] ?? "") ?? [];
  return pid && startTime ? { pid: Number(pid), startTime } : undefined;
}
