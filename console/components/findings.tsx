/** The problems that the engine reports live, and the results of `skein doctor`. */
import { useEffect, useState } from "preact/hooks";
import type { CheckResult, DoctorReport } from "../../src/diagnostics/doctor/types.ts";
import type { CheckName, Finding } from "../../src/diagnostics/health/types.ts";
import { apiRequest, whenWorthRetrying } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { byName, count } from "../format.ts";
import { nodeAt, serviceAt } from "../router.ts";
import { onDropData } from "../subscriptions.ts";
import { Ago, Reason } from "./common.tsx";
import { WithCode } from "./with-code.tsx";
import { inCauseOrder, worstLevel } from "../../src/diagnostics/health/cause-order.ts";
import { withNodeCauses } from "../../src/diagnostics/health/causes.ts";
import { serviceCountsText } from "../../src/diagnostics/rows/degraded.ts";
import type { Summary } from "../../src/diagnostics/watch/types.ts";

/** A run asks every node, so a page that is opened again within this time shows the previous result. */
const FRESH_MS = 60_000;
const RERUN_MS = 300_000;

interface DoctorRun {
  readonly at: number;
  readonly report?: DoctorReport;
  readonly error?: Error;
}

let latest: DoctorRun | undefined;

/** The IDs of the findings that the live topic has reported. It also reports when they are resolved; the doctor does not. */
const seenLive = new Set<string>();
onDropData(() => {
  latest = undefined;
});

/** Returns the live findings and those that only the doctor has, causes first. */
export function mergeFindings(live: readonly Finding[], report: DoctorReport | undefined): Finding[] {
  for (const { id } of live) seenLive.add(id);
  const others = (report?.findings ?? []).filter(({ id }) => !seenLive.has(id));
  return inCauseOrder(withNodeCauses([...live, ...others].sort(byName)));
}

export function useDoctor() {
  const [result, setResult] = useState(latest?.report && Date.now() - latest.at < FRESH_MS ? latest : undefined);
  const [busy, setBusy] = useState(false);
  const run = async () => {
    setBusy(true);
    latest = await apiRequest<DoctorReport>("/api/doctor").then(
      (report) => ({ at: Date.now(), report }),
      (error: Error) => ({ at: Date.now(), error }),
    );
    setResult(latest);
    setBusy(false);
  };
  useEffect(() => {
    if (!result) void run();
    const timer = setInterval(() => document.hidden || void run(), RERUN_MS);
    return () => clearInterval(timer);
  }, []);
  useEffect(() => result?.error && whenWorthRetrying(result.error, () => void run()), [result]);
  return { result, busy, run };
}

const solvedByMove = ["service-data-inactive", "service-data-excluded", "update-waiting-data"];

const placeOf = (
  { about, code, kind, name }: Finding,
  mayMove: boolean,
): { href: string; text: string } | undefined => {
  if (mayMove && solvedByMove.includes(code)) return { href: `${serviceAt(name)}?move=1`, text: "Move the data" };
  if (code === "volume-old-copies")
    return { href: about ? `/volumes?node=${about}` : "/volumes", text: "View old copies" };
  if (kind === "service") return { href: serviceAt(name), text: "View tasks" };
  if (kind === "node") return { href: nodeAt(about || name), text: "View node" };
  return undefined;
};

/** `linked` adds a link to the page of each finding's service or node. */
export function Findings({ findings, linked }: { readonly findings: readonly Finding[]; readonly linked: boolean }) {
  const isAdmin = usePermission("admin");
  if (findings.length === 0) return null;
  const byId = new Map(findings.map((finding) => [finding.id, finding]));
  return (
    <ul class="marks">
      {findings.map((finding) => {
        const { id, level, name, remedy, what, why } = finding;
        const place = linked ? placeOf(finding, isAdmin) : undefined;
        const cause = byId.get(finding.causedBy ?? "");
        return (
          <li key={id} class={[level === "bad" && "is-bad", cause && "is-effect"].filter(Boolean).join(" ")}>
            <span>
              <b>{name}</b> <WithCode text={what} />
              {cause && <span class="soft"> · follows from {cause.name}</span>}
              <span class="unseen">{level === "bad" ? " (broken)" : " (warning)"}</span>
            </span>
            {place && (
              <a class="next" href={place.href}>
                {place.text}
                <span class="unseen"> of {name}</span>
              </a>
            )}
            <span class="why">
              {finding.kind === "service" ? <Reason text={why} /> : <WithCode text={why} />}
              {remedy && (
                <span class="why remedy">
                  <WithCode text={remedy} />
                </span>
              )}
            </span>
          </li>
        );
      })}
    </ul>
  );
}

const statusWords = { ok: "passed", warn: "warning", bad: "failed", skipped: "skipped" } as const;

interface DoctorChecksProps {
  readonly doctor: ReturnType<typeof useDoctor>;
  readonly summary: Summary;
  readonly findings: readonly Finding[];
}

/** The report may be minutes old, and must not contradict the live parts of the page. */
function withLiveState(result: CheckResult, { services, nodes }: Summary, findings: readonly Finding[]): CheckResult {
  const live: Partial<Record<CheckName, string>> = {
    ...(services && services.total > 0 && { services: serviceCountsText(services) }),
    ...(nodes && { nodes: `${nodes.ready} of ${nodes.total} ready` }),
  };
  const detail = live[result.check];
  if (detail === undefined) return result;
  // A manager that is down has its finding under the quorum.
  const otherwise = result.check === "nodes" && nodes && nodes.ready < nodes.total ? "warn" : "ok";
  return { ...result, detail, status: worstLevel(findings.filter(({ check }) => check === result.check)) ?? otherwise };
}

export function DoctorChecks({ doctor: { result, busy, run }, summary, findings }: DoctorChecksProps) {
  const checks = result?.report?.checks.map((check) => withLiveState(check, summary, findings)) ?? [];
  const passed = checks.filter(({ status }) => status === "ok").length;
  return (
    <section>
      <div class="head tight-head">
        <h2>Doctor</h2>
        <span class="soft">
          {result?.report && (
            <>
              {passed} of {count(checks.filter(({ status }) => status !== "skipped").length, "check")} passed ·{" "}
              <Ago at={result.at} />
            </>
          )}
        </span>
        <button type="button" class="plain push" disabled={busy} onClick={() => void run()}>
          {busy ? "Checking …" : "Check again"}
        </button>
      </div>
      {result?.error && <p class="warn">The checks did not run: {result.error.message}</p>}
      <ul class="lines checks">
        {checks.map(({ check, title, status, detail }) => (
          <li key={check}>
            <span class={`status is-${status}`}>
              {title}
              <span class="unseen">: {statusWords[status]}</span>
            </span>
            <span class="soft">{detail}</span>
          </li>
        ))}
      </ul>
      {result?.report?.notes.map((note) => (
        <p key={note} class="soft">
          <WithCode text={note} />
        </p>
      ))}
    </section>
  );
}
