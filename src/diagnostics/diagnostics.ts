/** Assembles the diagnostics of one engine; start reading here. */
import type { EngineContext } from "../engine/context.ts";
import { createAlerts } from "./alerts/alerts.ts";
import { createDoctor } from "./doctor/doctor.ts";
import { SwarmFlowLog } from "./flows/flow-log.ts";
import { currentFindings } from "./health/health.ts";
import { hostProblems } from "./health/host-problems.ts";
import { monitoredProblems } from "./doctor/listeners.ts";
import type { HostProblem } from "./health/types.ts";
import { createViews } from "./inspect/view.ts";
import { metricsOf } from "./metrics/metrics.ts";
import { exposition } from "./metrics/text.ts";
import { StatsRecorder } from "./stats/recorder.ts";
import type { Tracer } from "./trace/types.ts";
import { readHost } from "./watch/usage.ts";
import { UsageHistory } from "./watch/usage-history.ts";
import { WatchHub } from "./watch/watch.ts";
import type { HostUsageHistory } from "./watch/types.ts";

export type Diagnostics = ReturnType<typeof createDiagnostics>;

/** `setupProblems` returns the problems of the daemon's settings and systemd units, which only the doctor lists. */
export function createDiagnostics(ctx: EngineContext, setupProblems: () => HostProblem[] = () => []) {
  const flows = new SwarmFlowLog(ctx);
  const usageHistory = new UsageHistory(ctx.clock, readHost);
  const stats = new StatsRecorder(ctx);
  const findings = async () => currentFindings(ctx, await hostProblems(ctx));
  const alerts = createAlerts(ctx);
  let tracer: Promise<Tracer> | undefined;
  return {
    findings,
    hostProblems: () => monitoredProblems(ctx),
    sendAlert: alerts.send,
    flows,
    stats,
    usageHistory: { read: (): HostUsageHistory => ({ ...usageHistory.read(), disk: ctx.diskPressure.fullest }) },
    views: createViews(ctx),
    doctor: createDoctor(ctx, setupProblems),
    watch: new WatchHub(ctx, flows),
    /** Returns all metrics in the Prometheus text format. */
    metrics: async () => exposition(metricsOf(ctx, currentFindings(ctx, await monitoredProblems(ctx)), stats.totals())),
    /** Returns the tracer of `skein trace`, whose code is loaded on first use. */
    tracer() {
      tracer ??= import("./trace/trace.ts").then(({ createTracer }) => createTracer(ctx));
      return tracer;
    },
    async [Symbol.asyncDispose]() {
      alerts[Symbol.dispose]();
      usageHistory[Symbol.dispose]();
      await stats[Symbol.asyncDispose]();
      await flows[Symbol.asyncDispose]();
    },
  };
}
