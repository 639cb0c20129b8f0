/**
 * Decides which of a schedule's times ("ticks") is due, and ensures that none runs twice. A cursor marks the time up to
 * which ticks were handled. If it only moved forward, a clock that was briefly a year ahead would stop the schedule for
 * a year. So the cursor follows the clock back, and the time spans that were already handled are stored too. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type JobTicks, JobTicksSchema, type TickSpan, TickSpanSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { CronSchedule } from "../../../../base/time/cron.ts";

/** How late a tick may still run. The cursor moves back only if the clock is behind it by more than this. */
const MAX_LATE_MS = 3_600_000;
/** At most this many missed ticks are counted, which limits the work after a long outage. */
const MAX_COUNTED = 100;
const MAX_SPANS = 16;

const skipReasons = {
  active: "the previous run was still active",
  missed: "the swarm had no leader, the managers were restored, or their clock jumped",
  repeated: "the leader's clock has passed this time before",
};

/** Makes a new or resumed schedule begin now. Returns `ticks` itself if nothing changes. */
export function alignedTicks(
  ticks: JobTicks | undefined,
  cron: CronSchedule | undefined,
  wall: number,
): JobTicks | undefined {
  const schedule = cron?.text ?? "";
  if (schedule !== (ticks?.schedule ?? "")) {
    return { ...(ticks ?? create(JobTicksSchema)), schedule, sinceMs: wall, cursorMs: wall, skipReason: "" };
  }
  if (!ticks || !cron || ticks.cursorMs <= wall + MAX_LATE_MS) return ticks;
  return { ...ticks, cursorMs: wall, sinceMs: Math.min(ticks.sinceMs, wall) };
}

function ticksBetween(cron: CronSchedule, after: number, until: number): number[] {
  const found: number[] = [];
  for (let at = cron.next(after); at !== undefined && at <= until && found.length < MAX_COUNTED; at = cron.next(at)) {
    found.push(at);
  }
  return found;
}

const spanAt = ({ taken }: JobTicks, at: number) => taken.find(({ firstMs, lastMs }) => firstMs <= at && at <= lastMs);

/** Adds a span for the tick `at`. Beyond the limit, the two nearest spans are merged, so that no tick is forgotten. */
function withSpan(taken: readonly TickSpan[], at: number): TickSpan[] {
  const spans = [...taken, create(TickSpanSchema, { firstMs: at, lastMs: at })].sort((a, b) => a.firstMs - b.firstMs);
  const gaps = spans.map(({ lastMs }, index) => (spans[index + 1]?.firstMs ?? Number.POSITIVE_INFINITY) - lastMs);
  const nearest = gaps.indexOf(Math.min(...gaps));
  const [a, b] = spans.slice(nearest);
  if (spans.length <= MAX_SPANS || !a || !b) return spans;
  return spans.toSpliced(nearest, 2, { ...a, lastMs: Math.max(a.lastMs, b.lastMs) });
}

function withSkips(ticks: JobTicks, times: readonly number[], reason: keyof typeof skipReasons): JobTicks {
  const skippedMs = times.at(-1);
  if (skippedMs === undefined) return ticks;
  return { ...ticks, skipped: ticks.skipped + times.length, skippedMs, skipReason: skipReasons[reason] };
}

/** Takes every tick up to `wall`. At most the latest one runs, which is `due`; the others count as skipped. */
export function takeTicks(
  before: JobTicks,
  cron: CronSchedule,
  wall: number,
  isBusy: boolean,
): { readonly ticks: JobTicks; readonly due?: number } {
  const due = ticksBetween(cron, Math.max(before.cursorMs, wall - MAX_LATE_MS), wall).at(-1);
  const missed = ticksBetween(cron, before.cursorMs, due === undefined ? wall : due - 1);
  const ticks = withSkips({ ...before, cursorMs: due ?? wall, skipReason: "" }, missed, "missed");
  if (due === undefined) return { ticks };
  if (spanAt(before, due)) return { ticks: withSkips(ticks, [due], "repeated") };
  const continued = missed.length === 0 && spanAt(before, before.cursorMs);
  const taken = continued
    ? before.taken.map((span) => (span === continued ? { ...span, lastMs: due } : span))
    : withSpan(before.taken, due);
  return isBusy ? { ticks: withSkips({ ...ticks, taken }, [due], "active") } : { ticks: { ...ticks, taken }, due };
}

/** The next tick that can run. */
export function nextTick(ticks: JobTicks, cron: CronSchedule, after = ticks.cursorMs): number | undefined {
  const at = cron.next(after);
  const span = at !== undefined && spanAt(ticks, at);
  return span ? nextTick(ticks, cron, span.lastMs) : at;
}
