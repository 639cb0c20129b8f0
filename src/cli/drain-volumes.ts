/** `skein node drain --move-volumes`: moves a node's slots with their volumes, one at a time. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { conflict, invalid } from "../base/errors.ts";
import type { DrainVolumes, VolumeMovePlan, VolumeMoveView } from "../swarm/volumes/move-views.ts";
import { report } from "./follow.ts";
import {
  awaitMove,
  conclude,
  fetchMovePlan,
  nameOfSlot,
  refusalOf,
  startVolumeMove,
  unfinishedMoves,
  type VolumeMoveFlags,
} from "./volume-moves.ts";

export interface DrainVolumeFlags extends VolumeMoveFlags {
  readonly moveVolumes?: boolean;
  readonly leave?: readonly string[];
}

export interface DrainVolumePlan {
  readonly plans: readonly VolumeMovePlan[];
  readonly left: DrainVolumes["left"];
}

export const volumesOn = async (target: EngineAddress, nodeId: string) =>
  (await call(target, { path: `/skein/v1/nodes/${nodeId}/drain/volumes` })) as DrainVolumes;

/** Lists what stays behind, and previews each move. */
export async function planAllSlots(
  target: EngineAddress,
  nodeId: string,
  flags: DrainVolumeFlags,
): Promise<DrainVolumePlan> {
  const found = await volumesOn(target, nodeId);
  const { leave = [] } = flags;
  // Check the names against all services and not only this node's: in a repeated command, one may have left already.
  for (const name of leave) {
    const { Spec } = (await call(target, { path: `/services/${encodeURIComponent(name)}` })) as {
      Spec?: { Name: string };
    };
    if (Spec?.Name !== name) throw invalid(`--leave needs the name of a service, not '${name}'`);
  }
  const plans = [] as VolumeMovePlan[];
  const left = [...found.left];
  const staying = found.slots.filter(({ service }) => leave.includes(service));
  for (const slot of staying) left.push({ task: nameOfSlot(slot), data: ["its volumes"], reason: "--leave names it" });
  for (const { task, data, reason } of left)
    report(flags, `warning: ${task} leaves ${data.join(" and ")} behind: ${reason}`);
  for (const slot of found.slots.filter((candidate) => !staying.includes(candidate))) {
    const plan = await fetchMovePlan(target, slot, undefined, flags);
    const sharing = staying.find((candidate) => plan.restarts.includes(nameOfSlot(candidate)));
    if (sharing)
      throw invalid(`${sharing.service} shares a volume with ${slot.service}: --leave must name both or neither`);
    plans.push(plan);
  }
  return { plans, left };
}

export async function requireMovable(target: EngineAddress, plans: readonly VolumeMovePlan[]): Promise<void> {
  const refused = plans.filter(({ refusals }) => refusals.length > 0);
  if (refused.length === 0) return;
  const flags = [...new Set(refused.map(({ service }) => `--leave ${service}`))].join(" ");
  const otherwise = `With ${flags}, those volumes stay, and their tasks wait for the node.`;
  const moving = (await unfinishedMoves(target))
    .map(nameOfSlot)
    .filter((slot) => refused.map(nameOfSlot).includes(slot));
  const remedy =
    moving.length > 0 ? `The move of ${moving.join(" and ")} continues; repeat this command after it.` : otherwise;
  throw conflict(["this command has started no move and no drain", ...refused.map(refusalOf), remedy].join("\n"));
}

/** Moves the volumes of all slots off the node. No new move starts unless the plans show that every slot can move. */
export async function moveAllSlots(target: EngineAddress, nodeId: string, flags: DrainVolumeFlags) {
  const volumeMoves: VolumeMoveView[] = [];
  const finish = async (started: VolumeMoveView) => {
    const move = await awaitMove(target, started, flags);
    conclude(move, flags);
    volumeMoves.push(move);
  };
  for (const begun of await unfinishedMoves(target)) if (begun.cancellable) await finish(begun);
  const { plans, left } = await planAllSlots(target, nodeId, flags);
  await requireMovable(target, plans);
  // List the slots again after each move, because slots that share a volume move together.
  const next = async () =>
    (await volumesOn(target, nodeId)).slots.find(({ service }) => !flags.leave?.includes(service));
  for (let slot = await next(); slot; slot = await next()) {
    await finish(await startVolumeMove(target, await fetchMovePlan(target, slot, undefined, flags), flags));
    report(flags, "");
  }
  return { volumeMoves, left };
}
