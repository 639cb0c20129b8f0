/** `skein node drain` and `skein rebalance`: start moving tasks, and show the progress until they have moved. */
import { Command } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { conflict, invalid } from "../base/errors.ts";
import { count } from "../base/text.ts";
import { parseDuration } from "../base/time/duration.ts";
import { retryOnVersionConflict } from "../base/version-conflict.ts";
import type { PlanView } from "../diagnostics/inspect/types.ts";
import {
  type DrainView,
  type MoveProgress,
  type MoveView,
  outcomeOf,
  type RebalanceView,
} from "../swarm/status/move-status.ts";
import type { VolumeMovePlan } from "../swarm/volumes/move-views.ts";
import { type DrainPreview, drainPreview, drainPreviewText } from "./drain-preview.ts";
import { type DrainVolumeFlags, moveAllSlots, planAllSlots, requireMovable } from "./drain-volumes.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { follow, type OutputFlags, printJson, report } from "./follow.ts";
import { section, table } from "./show/table.ts";
import { discardNestedOption, maxDowntimeOption, printPlan, verifyOption } from "./volume-moves.ts";

function describe({ task, from, to, state, detail }: MoveView): string {
  const texts: Record<MoveView["state"], string> = {
    waiting: `waiting on ${from}`,
    starting: to ? `starting on ${to}` : "waiting for a node",
    stopping: `stopping on ${from}`,
    moved: `moved to ${to}`,
    stopped: "stopped",
    pending: "stopped, and its replacement has no node",
    failed: "failed",
    cancelled: `stays on ${from}`,
  };
  return `${task}: ${texts[state]}${detail && `: ${detail}`}`;
}

const linesOf = ({ moves }: MoveProgress): [string, string][] => moves.map((move) => [move.task, describe(move)]);

const stateText = ({ state, replacement }: MoveView): string =>
  replacement?.state === "moved" ? "moved without a confirmed stop" : state;

/** Prints the last line, and sets the exit status. */
function conclude(flags: OutputFlags, moves: readonly MoveView[], success: string, failure: string): void {
  const counts = [...Map.groupBy(moves, stateText)].map(([state, { length }]) => `${count(length, "task")} ${state}`);
  const hasSucceeded = outcomeOf(moves) === "succeeded";
  report(flags, `${hasSucceeded ? success : failure}: ${counts.join(", ") || "no tasks"}`);
  if (!hasSucceeded) process.exitCode = 1;
}

/**
 * Reads the node at `path`, sets its availability to "drain", and posts that spec to `route`. The route either updates
 * the node or only previews the update.
 */
async function postDrained(
  target: EngineAddress,
  path: string,
  route: string,
  deadline: string | undefined,
): Promise<unknown> {
  type NodeJson = { Version: { Index: number }; Spec: { Labels?: Record<string, string> } };
  return await retryOnVersionConflict(async () => {
    const { Version, Spec } = (await call(target, { path })) as NodeJson;
    const Labels = { ...Spec.Labels, ...(deadline !== undefined && { "skein.drain.deadline": deadline }) };
    const body = { ...Spec, Labels, Availability: "drain" };
    return await call(target, { method: "POST", path: `${route}?version=${Version.Index}`, body });
  });
}

export async function previewDrain(
  target: EngineAddress,
  nodeId: string,
  name: string,
  volumeMoves: readonly VolumeMovePlan[],
  deadline: string | undefined,
): Promise<DrainPreview> {
  const plan = await postDrained(target, `/nodes/${nodeId}`, `/skein/v1/nodes/${nodeId}/plan`, deadline);
  return drainPreview(name, plan as PlanView, volumeMoves);
}

export async function drainAndWait(
  target: EngineAddress,
  nodeId: string,
  deadline: string | undefined,
  flags: OutputFlags,
): Promise<DrainView> {
  await postDrained(target, `/nodes/${nodeId}`, `/nodes/${nodeId}/update`, deadline);
  return follow<DrainView>(target, `/skein/v1/nodes/${nodeId}/drain`, flags, linesOf);
}

function printPreview(preview: DrainPreview, flags: OutputFlags): void {
  if (flags.json) {
    printJson(preview);
    return;
  }
  report(flags, drainPreviewText(preview));
  for (const plan of preview.volumeMoves) {
    report(flags, "");
    printPlan(plan, flags);
  }
}

type DrainFlags = DrainVolumeFlags & EngineFlags & { deadline?: string; dryRun?: boolean };

export function nodeCommand(): Command {
  const command = new Command("node").description("manage the nodes of a swarm");
  command
    .command("drain <node>")
    .description("drain a node, and wait until its tasks run elsewhere; exits with 1 if a replacement fails")
    .option(
      "--deadline <duration>",
      "stop the tasks that have not moved by then; kept as a label of the node (default: 10m)",
    )
    .option("--move-volumes", "first move the pinned volumes, as skein service move does")
    .option(...maxDowntimeOption)
    .option(...verifyOption)
    .option(...discardNestedOption)
    .option(
      "--leave <service>",
      "do not move this service's volumes; can be repeated",
      (name, names: string[] = []) => [...names, name],
    )
    .option("--dry-run", "only show what would happen to each task; exits with 1 if a move of volumes would be refused")
    .option("--json", "print the result as JSON, and the progress on standard error")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (node: string, { deadline, ...flags }: DrainFlags) => {
      const { moveVolumes } = flags;
      if (!moveVolumes && (flags.maxDowntime ?? flags.verify) !== undefined) {
        throw invalid("--max-downtime and --verify need --move-volumes");
      }
      if (!moveVolumes && (flags.discardNested ?? flags.leave) !== undefined) {
        throw invalid("--discard-nested and --leave need --move-volumes");
      }
      if (deadline !== undefined && parseDuration(deadline) === undefined) {
        throw invalid(`invalid deadline '${deadline}': must be a duration such as 30s or 5m`);
      }
      const target = engineOf(flags);
      const nodePath = `/nodes/${encodeURIComponent(node)}`;
      const path = `/skein/v1${nodePath}/drain`;
      // Fails before anything changes if the manager runs Docker.
      const { node: name } = (await engineRequest(target, path)) as DrainView;
      const { ID } = (await call(target, { path: nodePath })) as { ID: string };
      if (flags.dryRun) {
        const { plans, ...rest } = moveVolumes ? await planAllSlots(target, ID, flags) : { plans: [] };
        printPreview({ ...(await previewDrain(target, ID, name, plans, deadline)), ...rest }, flags);
        return await requireMovable(target, plans);
      }
      const volumes = moveVolumes ? await moveAllSlots(target, ID, flags) : { volumeMoves: [] };
      const result = await drainAndWait(target, ID, deadline, flags);
      if (flags.json)
        printJson({ ...result, outcome: result.drained ? outcomeOf(result.moves) : "failed", ...volumes });
      if (!result.drained) throw conflict(`the drain was cancelled: the availability of ${result.node} has changed`);
      conclude(flags, result.moves, `${result.node} is drained`, `the drain of ${result.node} failed`);
    });
  return command;
}

function planText({ moves, kept }: RebalanceView): string {
  const note = "the service is down meanwhile: one replica, stop-first";
  const rows = moves.map(({ task, from, to, interrupts }) => [task, from, to, interrupts ? note : ""]);
  const planned = table(["TASK", "FROM", "TO", "NOTE"], rows) || "no move would improve the spread\n";
  return (
    planned +
    section(
      "Never moved",
      ["SERVICE", "REASON"],
      kept.map(({ service, reason }) => [service, reason]),
    )
  );
}

export function rebalanceCommand(): Command {
  return new Command("rebalance")
    .description("move the fewest tasks that even out the spread over the nodes, and wait until they have moved")
    .option("--dry-run", "only list the moves")
    .option("--json", "print the result as JSON, and the progress on standard error")
    .option(...hostOption)
    .option(...contextOption)
    .action(async ({ dryRun, ...flags }: EngineFlags & OutputFlags & { dryRun?: boolean }) => {
      const target = engineOf(flags);
      const path = "/skein/v1/rebalance";
      let plan = (await engineRequest(target, `${path}/plan`)) as RebalanceView;
      if (!dryRun) plan = (await call(target, { method: "POST", path })) as RebalanceView;
      if (dryRun) return void (flags.json ? printJson(plan) : report(flags, planText(plan)));
      report(flags, planText(plan));
      if (plan.moves.length > 0) report(flags, "");
      const moves = plan.moves.length > 0 ? (await follow<MoveProgress>(target, path, flags, linesOf)).moves : [];
      const reported = new Set(moves.map(({ task }) => task));
      const missing = plan.moves.map(({ task }) => task).filter((task) => !reported.has(task));
      if (missing.length > 0)
        throw conflict(
          `failed to confirm the move of ${missing.join(", ")}; a service changed, or another rebalance began`,
        );
      if (flags.json) printJson({ moves, outcome: outcomeOf(moves), kept: plan.kept });
      if (moves.length > 0) conclude(flags, moves, "rebalanced", "the rebalance failed");
    });
}
