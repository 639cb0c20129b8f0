/**
 * Decides whether to commit or abort a volume transfer that a node still has open although no stored move expects it
 * there. This happens when a host rejoins under a new node ID, or was cloned. This module is pure.
 */
import { type VolumeMove, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import { isGone } from "../../../../volumes/copies.ts";
import type { DataIdentity, IdentitySet, UnfinishedTransfer } from "../../../../volumes/transfers.ts";
import { withProof } from "../../records/proofs.ts";
import { allPins } from "../../records/volume.ts";
import { type MoveRole, nodeIdOf } from "../../records/move.ts";

/**
 * Signs the volumes' identities for one side of a transfer. The source gets proofs that are valid only for tombstones.
 */
export const identitySetOf = (identities: readonly DataIdentity[], role: MoveRole, view: Reader): IdentitySet => ({
  swarm: view.all("cluster")[0]?.id ?? "",
  volumes: identities.map((identity) => withProof(identity, role === "source", view)),
});

interface Ending {
  readonly outcome: "aborted" | "committed";
  readonly movedTo: string;
  readonly identities?: IdentitySet;
}

/**
 * Returns how to end the transfer, or why not to: `expected` if the stored move will end it, `undecided` if it must be
 * checked again later, and `forgotten` if the store has no trace of it.
 */
export function endingOf(
  found: UnfinishedTransfer,
  nodeId: string,
  move: VolumeMove | undefined,
  view: Reader,
): Ending | "expected" | "undecided" | "forgotten" {
  const commit = (
    sourceNodeId: string,
    targetNodeId: string,
    movedTo: string,
    identities: readonly DataIdentity[],
  ): Ending => {
    // While the target is in the swarm, another host with its staging directories is a clone, which may lack files.
    // The source knows the transfer's ID too, but is never the target under a new node ID.
    const mayBeTarget = targetNodeId === nodeId || (sourceNodeId !== nodeId && isGone(view.get("node", targetNodeId)));
    if (found.role === "target" && !mayBeTarget) return { outcome: "aborted", movedTo };
    return { outcome: "committed", movedTo, identities: identitySetOf(identities, found.role, view) };
  };
  if (!move) {
    const pins = allPins(view).filter(({ commitId }) => commitId === found.id);
    const [pin] = pins;
    if (!pin) return "forgotten";
    return commit(
      pin.committedFrom,
      pin.nodeId || pin.releasedFrom,
      pin.hostname,
      pins.map((committedPin) => ({ ...committedPin, name: committedPin.source })),
    );
  }
  const hasEnded = found.role === "source" ? move.sourceEnded : move.targetEnded;
  if (!hasEnded && nodeIdOf(move, found.role) === nodeId) return "expected";
  if (move.phase === VolumeMove_Phase.ABORTED) return { outcome: "aborted", movedTo: move.targetName };
  if (move.phase !== VolumeMove_Phase.COMMITTED || !move.targetEnded) return "undecided";
  return commit(move.sourceNodeId, move.targetNodeId, move.targetName, move.identities);
}
