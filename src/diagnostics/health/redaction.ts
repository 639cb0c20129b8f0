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
/** The other problems that Skein describes in a sentence of its own, which quotes no error and no spec. */
const safeCodes = new RegExp(
  `^(?:${[
    "node-(?:down|inactive|duplicate|unfit|unreached)|manager-unreachable|managers-even|swarm-locked|address-(?:wrong|unreachable)",
    "conntrack-full|container-memory|host-memory|vxlan-\\w+|policy-unenforced|alert-undelivered|https-proxy-\\w+",
    "volume-(?:claim-unproven|superseded|cloned)|apparmor-missing|setting-needs-restart|bridge-(?:in-use|outside-pools)",
  ].join("|")})$`,
);

/** Whether a problem's description is safe. Its reason may still quote a task's error. */
export const hasSafeDescription = ({ kind, code }: { kind?: unknown; code?: unknown }): boolean =>
  kind === "service" || safeCodes.test(String(code));

export function redactedTexts(found: Finding): Pick<Finding, "what" | "why"> {
  if (safeChecks.has(found.check)) return found;
  return {
    what: hasSafeDescription(found) ? found.what : `${found.code}: ${redactToErrorCodes(found.what)}`,
    why: redactToErrorCodes(found.why),
  };
}
