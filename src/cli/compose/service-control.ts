/** The requests behind `skein compose`, with a clear error for an engine that lacks them. */
import {
  call,
  type EngineAddress,
  EngineRefusal,
  type EngineRequest,
  formatAddress,
} from "../../base/engine-client.ts";
import { SkeinError } from "../../base/errors.ts";
import { printableLine } from "../../base/quoting.ts";
import { systemClock } from "../../base/time/clock.ts";
import type { ServiceActivity } from "../../swarm/status/service-activity.ts";
import { writeStderr } from "../output.ts";
import type { ServiceControl } from "./transitions.ts";

export interface ControlFlags {
  /** In seconds, as in Compose. */
  readonly timeout?: number;
  readonly waitTimeout?: number;
  readonly quiet?: boolean;
}

export async function callService(target: EngineAddress, name: string, { path, ...request }: EngineRequest) {
  try {
    return await call(target, { ...request, path: `/skein/v1/services/${encodeURIComponent(name)}/${path}` });
  } catch (error) {
    if (!(error instanceof EngineRefusal) || !error.message.includes("page not found")) throw error;
    throw new SkeinError("notImplemented", `the engine at ${formatAddress(target)} is too old for skein compose`);
  }
}

export function serviceControl(target: EngineAddress, { timeout, waitTimeout, quiet }: ControlFlags): ServiceControl {
  const query = timeout === undefined ? "" : `?t=${timeout}`;
  return {
    change: async (name, action) =>
      (await callService(target, name, { method: "POST", path: action + query })) as ServiceActivity,
    read: async (name) => (await callService(target, name, { path: "activity" })) as ServiceActivity,
    say: (line) => void (quiet || writeStderr(`${printableLine(line)}\n`)),
    clock: systemClock,
    startTimeoutMs: waitTimeout === undefined ? undefined : waitTimeout * 1000,
  };
}
