/** Builds the finding of an unhealthy service: what is wrong, why, and which version is still serving. Pure. */
import { hasWaitingText } from "../../swarm/specs/start-order.ts";
import type { ServiceState } from "../rows/rows.ts";
import { causeTexts, servingText } from "../rows/verdict-text.ts";
import { aboutService, finding } from "./findings.ts";
import { jobFinding } from "./job-findings.ts";
import type { Finding } from "./types.ts";

/** This many failures within an hour indicate a crash loop. */
export const CRASH_LOOP_FAILURES = 3;

const dataCodes = {
  inactive: "service-data-inactive",
  excluded: "service-data-excluded",
  lost: "service-data-unavailable",
  held: "service-data-held",
} as const;

/** The waits that protect data. Each message names the command or label that ends it. */
const HELD_STARTS = [
  /^waiting for (its files:|a choice between|(service |container )?\S+, which (writes|runs)|another node:|all managers)/,
  /^waiting, because \S+ (has had only one replica|shares volume)/,
  /^waiting for .*: no node has them all/,
];

const isRollback = ({ verdict }: ServiceState) => verdict.cause === "rolled-back" || verdict.cause === "rolling-back";

const isUpdateBlocked = ({ verdict, update }: ServiceState) =>
  verdict.cause === "blocked" && ["updating", "rollback-started"].includes(update.state);

/** Chooses the kind of problem, and with it the remedy. `isShort` means that fewer tasks run than desired. */
function serviceCode(service: ServiceState, why: string, isShort: boolean) {
  const { update, dataWait, verdict } = service;
  if (dataWait && dataWait.cause !== "update") return dataCodes[dataWait.cause];
  if (update.state === "paused") return "update-paused";
  if (isRollback(service) && why === verdict.reason) return "update-rolled-back";
  if (HELD_STARTS.some((text) => text.test(why))) return "service-start-held";
  if (isUpdateBlocked(service) && !isShort) return "update-blocked";
  if (verdict.cause === "rerunning") return "service-rerun";
  if (verdict.cause === "stopped" && why.includes("exited with status 0")) return "service-exited";
  if (why.includes("insufficient resources")) return "service-resources";
  if (why.startsWith("no suitable node")) return "service-placement";
  if (/^task: [^;]*out of memory \(the task has no limit/.test(why)) return "service-host-memory";
  return /^task: [^;]*out of memory/.test(why) ? "service-memory" : "service-tasks";
}

/** Describes the outcome of the latest deploy. Returns "" if it needs no attention, or is reported as a crash loop. */
function releaseText(service: ServiceState): string {
  const { verdict, update, failures } = service;
  if (verdict.cause === "crashing" && failures >= CRASH_LOOP_FAILURES) return "";
  if (verdict.state === "failed" || isRollback(service)) return verdict.summary;
  if (isUpdateBlocked(service)) return `${update.state === "updating" ? "update" : "rollback"} ${verdict.summary}`;
  // The service's tasks may have recovered, but the update is still paused.
  return update.state.endsWith("paused")
    ? causeTexts[update.state === "paused" ? "update-paused" : "rollback-paused"]
    : "";
}

export function serviceFinding(service: ServiceState): Finding | undefined {
  if (service.stopped || service.oneOff) return undefined;
  const found = service.job ? jobFinding(service.job, aboutService(service.id, service.name)) : taskFinding(service);
  return found && { ...found, id: `service/${service.id}` };
}

function taskFinding(service: ServiceState): Finding | undefined {
  const { running, completed, failures, update, dataWait, verdict } = service;
  const wanted = service.wanted - completed;
  if (completed > 0 && wanted === 0 && verdict.state !== "failed") return undefined;
  const subject = aboutService(service.id, service.name);
  const place = { slot: dataWait?.slot ?? "", node: dataWait?.node ?? "", inCommands: { node: dataWait?.nodeId } };
  const isShort = running < wanted;
  const release = releaseText(service);
  const crashes = failures >= CRASH_LOOP_FAILURES ? `failed ${failures} times within the hour` : "";
  if (!isShort && !release && !crashes) {
    if (dataWait?.cause !== "update") return undefined;
    return finding("update-waiting-data", subject, {
      what: "keeps its previous version",
      why: update.message,
      ...place,
    });
  }

  // What keeps a task from running now matters more than why a release failed.
  const releaseReason = release || verdict.state === "failed" ? verdict.reason || update.message : "";
  const crashReason = crashes && !isShort ? (service.lastFailure ?? "") : "";
  const why = service.why || releaseReason || crashReason;
  const waitsForNode = Boolean(service.waitsFor?.nodes.length);
  const isStarting = failures === 0 && !waitsForNode && !release && (why === "" || hasWaitingText(why));
  const lacking = running > 0 ? `${running} of ${wanted} tasks run` : isStarting ? "is starting" : "does not run";
  const problems = [isShort && lacking, release, crashes].filter(Boolean).join(", ");
  const what = verdict.serving.length > 0 ? `${problems}; serving: ${servingText(verdict)}` : problems;
  const startReason = verdict.cause === "starting" ? verdict.reason : "";
  const reasons = new Set([why || startReason, verdict.heldBack].filter(Boolean));
  const isBroken = verdict.cause.endsWith("paused") || verdict.cause === "stopped";
  const isMild = !isBroken && (!isShort || (failures === 0 && (running > 0 || isStarting)));
  return finding(serviceCode(service, why, isShort), subject, { what, why: [...reasons].join("; "), isMild, ...place });
}
