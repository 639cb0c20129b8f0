/** How to end a transfer that is open on a node for which no record waits, as after a rejoin or on a clone. Pure. */
import { type VolumeMove, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../store/memory.ts";
import { isGone } from "../../volumes/copies.ts";
import type { DataIdentity, IdentitySet, UnfinishedTransfer } from "../../volumes/transfers.ts";
import { allPins } from "../scheduler/pins.ts";
import { nodeIdOf } from "./record.ts";

export const identitySetOf = (identities: readonly DataIdentity[], view: Reader): IdentitySet => ({
  swarm: view.all("cluster")[0]?.id ?? "",
  volumes: identities.map(({ name, dataId, generation }) => ({ name, dataId, generation })),
});

interface Ending {
  readonly outcome: "aborted" | "committed";
  readonly movedTo: string;
  readonly identities?: IdentitySet;
}

/** `expected`: the record's own steps end it. `undecided`: check again later. `forgotten`: the store does not know it. */
export function endingOf(
  found: UnfinishedTransfer,
  nodeId: string,
  move: VolumeMove | undefined,
  view: Reader,
): Ending | "expected" | "undecided" | "forgotten" {
  const commit = (targetNodeId: string, movedTo: string, identities: readonly DataIdentity[]): Ending => {
    // While the target is in the swarm, another host with its staging directories is a clone, which may lack files.
    const isClone = found.role === "target" && targetNodeId !== nodeId && !isGone(view.get("node", targetNodeId));
    return { outcome: isClone ? "aborted" : "committed", movedTo, identities: identitySetOf(identities, view) };
  };
  if (!move) {
    const pins = allPins(view).filter(({ commitId }) => commitId === found.id);
    const [pin] = pins;
    if (!pin) return "forgotten";
    return commit(
      pin.nodeId || pin.releasedFrom,
      pin.hostname,
      pins.map((one) => ({ ...one, name: one.source })),
    );
  }
  const hasEnded = found.role === "source" ? move.sourceEnded : move.targetEnded;
  if (!hasEnded && nodeIdOf(move, found.role) === nodeId) return "expected";
  if (move.phase === VolumeMove_Phase.ABORTED) return { outcome: "aborted", movedTo: move.targetName };
  if (move.phase !== VolumeMove_Phase.COMMITTED || !move.targetEnded) return "undecided";
  return commit(move.targetNodeId, move.targetName, move.identities);
}
