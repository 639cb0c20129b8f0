/**
 * Builds the advice that `service ps` shows for a slot whose data is, or may be, on a different node than its pin. This
 * module is pure.
 */
import type { Node, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeNameOf, nodeReference } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isGone, type KnownCopies, reportsCopies } from "../../../../volumes/copies.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { isLost } from "../../../common/tasks.ts";
import { shellWord } from "../../../../../base/quoting.ts";

/** The node's name, or its ID if the name is ambiguous, as it often is after a host was cloned or has rejoined. */
export const referenceTo = (node: Node, view: Reader): string =>
  nodeReference(node.id, nodeNameOf(node), view.all("node"));

/** Likewise for a pin's node, which may have been removed. */
export function referenceToNodeOf({ nodeId, hostname }: VolumePin, view: Reader): string {
  return nodeReference(nodeId, nodeNameOf(view.get("node", nodeId)) || hostname || nodeId, view.all("node"));
}

/** What the operator can do to start the pin's slot. Undefined if there is nothing to do but wait for its node. */
export function adviceFor(pin: VolumePin, copies: () => KnownCopies, view: Reader): string | undefined {
  const node = view.get("node", pin.nodeId);
  if (!pin.displaced && !isLost(node)) return undefined;
  const known = copies();
  const storage = storageName(pin.source);
  const repin = (target: string) => `'skein service repin ${pin.serviceName}.${pin.slot} ${shellWord(target)}'`;
  const others = known
    .newestOf(pin)
    .flatMap((holder) => (holder.node.id === pin.nodeId ? [] : referenceTo(holder.node, view)));
  const [other] = others;
  if (other === undefined) {
    const claim = known.claimsAgainst(pin).find(({ copy }) => !copy.tombstone);
    if (claim) {
      const claimant = referenceTo(claim.node, view);
      return `node ${claimant} claims to have it, without proof: if that is true, run ${repin(claimant)}`;
    }
    if (pin.displaced)
      return `start the node that has it, name it with ${repin("NODE")}, or use 'skein old-copy restore'`;
    const namesake = view.all("node").find((candidate) => !isLost(candidate) && nodeNameOf(candidate) === pin.hostname);
    if (!namesake || (pin.dataId !== "" && reportsCopies(namesake))) return undefined;
    return `if that host has rejoined with ${storage}, run ${repin(referenceTo(namesake, view))}`;
  }
  if (pin.displaced || isGone(node)) {
    return `${storage} was cloned, and a copy may be stale: choose the one on ${others.join(" or ")} with ${repin("NODE")}`;
  }
  if (pin.cloneNodeIds.length > 0 || others.length > 1) return undefined;
  return `node ${other} has a copy: if that is the same host, which has rejoined, run 'docker node rm ${pin.nodeId}'`;
}
