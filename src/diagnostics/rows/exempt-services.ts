/** Stopped services and one-offs are not expected to keep running, so they are never degraded. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { isOneOff } from "../../swarm/specs/one-off.ts";
import { stoppedText } from "../../swarm/status/names.ts";
import type { ServiceRow, ServiceVerdict } from "./types.ts";
import { causeTexts } from "./verdict-text.ts";

type Exemption = Partial<Pick<ServiceRow, "stopped" | "oneOff" | "wanted" | "failures" | "why" | "verdict">>;

/** The fields that replace those of an ordinary service's row. */
export function exemptionOf(service: Service, running: number, { serving }: ServiceVerdict): Exemption {
  const counts = { done: 0, wanted: 0, serving };
  if (service.stopped) {
    // A deploy cannot be judged until the service is started.
    const verdict = { ...counts, state: "pending", cause: "blocked", summary: "stopped", reason: stoppedText } as const;
    return { stopped: true, wanted: 0, failures: 0, why: "", verdict };
  }
  if (!isOneOff(service.spec?.annotations)) return {};
  const verdict = { ...counts, state: "ready", cause: "done", summary: causeTexts.done, reason: "" } as const;
  return { oneOff: true, wanted: running, failures: 0, why: "", verdict };
}
