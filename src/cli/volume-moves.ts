/** `skein service move`: preview a move of volumes, start it and show its progress. */
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { conflict, notFound } from "../base/errors.ts";
import { formatSize } from "../base/size.ts";
import { count } from "../base/text.ts";
import { formatSeconds } from "../base/time/duration.ts";
import { refusalText } from "../swarm/volumes/move-status.ts";
import type { PinnedSlotView, VolumeMovePlan, VolumeMoveView } from "../swarm/volumes/move-views.ts";
import { follow, type OutputFlags, printJson, report } from "./follow.ts";
import { table } from "./show/table.ts";

export interface SlotName {
  readonly service: string;
  readonly slot: number;
}

export interface VolumeMoveFlags extends OutputFlags {
  readonly maxDowntime?: string;
  readonly verify?: string;
  readonly discardNested?: boolean;
}

export const maxDowntimeOption = [
  "--max-downtime <duration>",
  "give up and restart the tasks on the source if they would be stopped for longer (default: 5m)",
] as const;
export const verifyOption = [
  "--verify <level>",
  "compare the copy by sizes, times and attributes (quick, the default), or also by checksums (full)",
] as const;
export const discardNestedOption = [
  "--discard-nested",
  "restart a task although it loses the files in an anonymous volume of its image below or above one of its mounts",
] as const;

const MOVES = "/skein/v1/volume-moves";
export const nameOfSlot = ({ service, slot }: SlotName) => `${service}.${slot}`;

function pathOf({ service, slot }: SlotName, suffix: string, node: string | undefined, flags: VolumeMoveFlags): string {
  const query = { node, maxDowntime: flags.maxDowntime, verify: flags.verify };
  const search = new URLSearchParams({ slot: String(slot) });
  for (const [key, value] of Object.entries(query)) if (value !== undefined) search.set(key, value);
  if (flags.discardNested) search.set("discardNested", "1");
  return `/skein/v1/services/${encodeURIComponent(service)}/move${suffix}?${search}`;
}

/** Requests the plan for a move. There is no timeout, because measuring a large volume can take very long. */
export async function fetchMovePlan(
  target: EngineAddress,
  slot: SlotName,
  node: string | undefined,
  flags: VolumeMoveFlags,
) {
  const path = pathOf(slot, "/plan", node, flags);
  return (await call(target, { path, timeoutMs: 0 })) as VolumeMovePlan;
}

/** Lists the moves in progress. It gives a clear error if the manager runs Docker, so callers use it as a check too. */
export const unfinishedMoves = async (target: EngineAddress) =>
  ((await engineRequest(target, MOVES)) as { moves: VolumeMoveView[] }).moves.filter(({ finished }) => !finished);

const isOfSlot = (move: VolumeMoveView, slot: SlotName) => nameOfSlot(move) === nameOfSlot(slot);

export const refusalOf = (plan: VolumeMovePlan) =>
  `${nameOfSlot(plan)} cannot be moved:\n${refusalText(plan.refusals)}`;

export function printPlan(plan: VolumeMovePlan, flags: OutputFlags): void {
  if (plan.volumes.length === 0) return;
  const free = plan.freeBytes === undefined ? "" : `, which has ${formatSize(plan.freeBytes)} free`;
  report(flags, `${nameOfSlot(plan)}: from ${plan.from}${plan.to && ` to ${plan.to}${free}`}`);
  const rows = plan.volumes.map(({ name, bytes, files }) => [
    name,
    bytes === undefined ? "?" : formatSize(bytes),
    String(files ?? "?"),
  ]);
  report(flags, table(["VOLUME", "SIZE", "FILES"], rows));
  report(flags, `restarts: ${plan.restarts.join(", ") || "no task"}`);
  for (const warning of plan.warnings) report(flags, `warning: ${warning}`);
}

function progressLine(move: VolumeMoveView): string | undefined {
  const { from, to, pass, bytes, expectedDowntimeMs } = move;
  const total = pass === 1 ? ` of ${formatSize(move.totalBytes)}` : "";
  const sent = bytes > 0 ? `: ${formatSize(bytes)}${total} at ${formatSize(move.bytesPerSecond)}/s` : "";
  const expected = expectedDowntimeMs === undefined ? "" : `; expected downtime ${formatSeconds(expectedDowntimeMs)}`;
  const lines: Partial<Record<VolumeMoveView["state"], string>> = {
    preparing: `fetching the image on ${to}`,
    copying: `copying, pass ${pass}${sent}${expected}`,
    stopping: `stopping on ${from}${expected && `${expected}, plus the time to stop and start`}`,
    final: `copying the rest and verifying${sent}`,
    starting: `starting on ${to}`,
    aborting: `aborting: ${move.error}`,
    recovering: `waiting for ${to}, which knows whether the move was committed`,
  };
  return lines[move.state];
}

export async function awaitMove(
  target: EngineAddress,
  { id }: VolumeMoveView,
  flags: OutputFlags,
): Promise<VolumeMoveView> {
  return await follow<VolumeMoveView>(target, `${MOVES}/${id}`, flags, (move) => {
    const line = progressLine(move);
    return line === undefined ? [] : [["", `${nameOfSlot(move)}: ${line}`]];
  });
}

const downtimeOf = ({ downtimeMs }: VolumeMoveView) =>
  downtimeMs === undefined ? "" : `; it was down for ${formatSeconds(downtimeMs)}`;

const notRunning = ({ startError }: VolumeMoveView) =>
  startError ? `, but a task has not started: ${startError}` : "";

/** Prints the result of a finished move. Throws unless the volumes have moved and their tasks run. */
export function conclude(move: VolumeMoveView, flags: OutputFlags): void {
  const { from, to } = move;
  if (move.state === "aborted") {
    const remains = `The data remains on ${from}${notRunning(move)}`;
    throw conflict(`the move of ${nameOfSlot(move)} was aborted: ${move.error}\n${remains}`);
  }
  if (move.startError) throw conflict(`the volumes of ${nameOfSlot(move)} moved to ${to}${notRunning(move)}`);
  report(flags, `${nameOfSlot(move)} moved to ${to}${downtimeOf(move)}`);
  report(
    flags,
    `${from} keeps ${count(move.volumes.length, "old copy", "old copies")} until you delete ${move.volumes.length === 1 ? "it" : "them"}`,
  );
}

export async function startVolumeMove(
  target: EngineAddress,
  plan: VolumeMovePlan,
  flags: VolumeMoveFlags,
): Promise<VolumeMoveView> {
  printPlan(plan, flags);
  if (plan.refusals.length > 0) throw conflict(refusalOf(plan));
  const path = pathOf(plan, "", plan.toId, flags);
  const started = (await call(target, { method: "POST", path, timeoutMs: 0 })) as VolumeMoveView;
  report(
    flags,
    `the move continues without this command; to cancel it: skein service move --cancel ${nameOfSlot(plan)}`,
  );
  return started;
}

/** Moves a slot and shows the progress. If the same move is already in progress, this only follows it. */
export async function moveSlot(
  target: EngineAddress,
  slot: SlotName,
  node: string | undefined,
  flags: VolumeMoveFlags,
) {
  const begun = (await unfinishedMoves(target)).findLast((move) => isOfSlot(move, slot) && move.state !== "aborting");
  const isUnderWay = begun && (node === undefined || node === begun.to);
  const started = isUnderWay
    ? begun
    : await startVolumeMove(target, await fetchMovePlan(target, slot, node, flags), flags);
  const move = await awaitMove(target, started, flags);
  if (flags.json) printJson(move);
  conclude(move, flags);
}

export async function previewSlot(
  target: EngineAddress,
  slot: SlotName,
  node: string | undefined,
  flags: VolumeMoveFlags,
): Promise<void> {
  await unfinishedMoves(target);
  const plan = await fetchMovePlan(target, slot, node, flags);
  if (flags.json) printJson(plan);
  else printPlan(plan, flags);
  if (plan.refusals.length > 0) throw conflict(refusalOf(plan));
}

export async function cancelSlot(target: EngineAddress, slot: SlotName, flags: OutputFlags): Promise<void> {
  const begun = (await unfinishedMoves(target)).findLast((move) => isOfSlot(move, slot));
  if (!begun) throw notFound(`${nameOfSlot(slot)} is not being moved`);
  await call(target, { method: "POST", path: `${MOVES}/${begun.id}/cancel` });
  const move = await awaitMove(target, begun, flags);
  if (flags.json) printJson(move);
  const text = `cancelled; the data of ${nameOfSlot(move)} remains on ${move.from}${notRunning(move)}${downtimeOf(move)}`;
  if (move.startError) throw conflict(text);
  report(flags, text);
}

export const pinnedSlots = async (target: EngineAddress): Promise<PinnedSlotView[]> =>
  ((await engineRequest(target, "/skein/v1/pins")) as { slots: PinnedSlotView[] }).slots;
