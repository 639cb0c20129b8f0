/** Decides which texts of a problem may leave the swarm, in a support archive or an alert. Pure. */
import { redactToErrorCodes } from "../../base/redaction/error-codes.ts";
import type { CheckName, Finding } from "./types.ts";

/** The checks whose findings need no redaction, because their texts contain only names, addresses and numbers. */
export const safeChecks = new Set<unknown>([
  "manager-port",
  "gossip",
  "data-path",
  "mtu",
  "forwarding",
  "dns",
  "certificates",
  "clocks",
  "disks",
  "versions",
  "listeners",
  "kernel",
  "packages",
] satisfies CheckName[]);
const safeCodes =
  /^(?:node-(?:down|inactive)|manager-unreachable|managers-even|conntrack-full|container-memory|host-memory|vxlan-\w+|policy-unenforced|alert-undelivered)$/;

/** Whether a problem's description is safe. Its reason may still quote a task's error. */
export const hasSafeDescription = ({ kind, code }: { kind?: unknown; code?: unknown }): boolean =>
  kind === "service" || safeCodes.test(String(code));

export function redactedTexts(found: Finding): Pick<Finding, "what" | "why"> {
  if (safeChecks.has(found.check)) return found;
  return {
    what: hasSafeDescription(found) ? found.what : redactToErrorCodes(found.what),
    why: redactToErrorCodes(found.why),
  };
}
