/** What `service ps` shows for a pinned task that none of its data's nodes takes. This module is pure. */
import type { Node, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { shellWord } from "../../../../../base/quoting.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { KnownCopies } from "../../../../volumes/copies.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { isHeldPin, stateOfPin } from "../../records/volume.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { isInvalid, isLost } from "../../../common/tasks.ts";
import { adviceFor, referenceToNodeOf } from "../copies/advice.ts";
import { heldText } from "./access-placement.ts";
import { awaitedNodesText, splitDataWait } from "./blocked-updates.ts";

/** `allowed` are the nodes that have all the data, and `explanation` says why the scheduler has refused them. */
export function pinWaitText(
  name: string,
  slot: bigint,
  bound: readonly VolumePin[][],
  allowed: readonly NodeInfo[],
  explanation: string,
  copies: () => KnownCopies,
  view: Reader,
): string {
  const held = new Set(
    bound
      .flat()
      .filter(isHeldPin)
      .map(({ source }) => storageName(source)),
  );
  if (held.size > 0) return heldText([...held].join(" and "));
  const vacating = bound.flat().find((pin) => stateOfPin(pin) === "vacating");
  if (vacating)
    return `waiting for node ${vacating.hostname} to confirm that volume ${vacating.source} is empty, before it joins its group`;
  const displaced = bound.flat().find((pin) => stateOfPin(pin) === "displaced");
  if (displaced) {
    const copy = `the current copy of volume ${displaced.source}, which is not on ${displaced.hostname}`;
    return `waiting for ${copy}: ${adviceFor(displaced, copies, view)}`;
  }
  const waiting = awaitedNodesText(bound, view);
  const [advice] = bound.flat().flatMap((pin) => adviceFor(pin, copies, view) ?? []);
  if (advice) return `${waiting}; ${advice}`;
  if (allowed.some(({ node }) => !isInvalid(node))) return `${waiting}: ${explanation}`;
  const split = allowed.length === 0 && splitDataWait(bound, name, view);
  if (split) return split;
  const lost = bound.flat().find(({ nodeId }) => isLost(view.get("node", nodeId)));
  if (lost)
    return `${waiting}; if that node is lost, run 'skein hosts remove ${shellWord(referenceToNodeOf(lost, view))} --lost'`;
  const move = bound.flat().some(({ source }) => isBindPath(source))
    ? ""
    : `, or run 'skein service move ${name}.${slot}'`;
  return `${waiting}; make that node active${move}`;
}

/** Says why the only node that could take a task would refuse it. */
export const movedAwayText = (node: Node, volume: string): string =>
  `waiting for another node: volume ${volume} has moved away from ${nodeNameOf(node)}. ` +
  `Add a node, or run 'docker volume rm ${volume}' there to start with an empty one`;
