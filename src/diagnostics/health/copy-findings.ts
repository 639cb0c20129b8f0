/**
 * Reports two problems of pinned volumes: a node has an outdated or cloned copy that can still be mounted, or a node
 * claims a generation of the volume without proof of a move or restore. Pure.
 */
import type { Node, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import { claimKey, KnownCopies } from "../../swarm/volumes/copies.ts";
import { finding, subjectOf } from "./findings.ts";
import type { Finding } from "./types.ts";

export function copyFindings(nodes: readonly Node[], pins: readonly VolumePin[]): Finding[] {
  const known = new KnownCopies(nodes, pins);
  return [...claimFindings(known), ...staleCopyFindings(known)];
}

function claimFindings(known: KnownCopies): Finding[] {
  return known.claims.flatMap((claim) => {
    const { node, copy } = claim;
    const pin = known.pinsOf(copy).find(({ source }) => source === copy.name);
    if (!pin || pin.rejectedClaims.includes(claimKey(claim))) return [];
    const slot = `${pin.serviceName}.${pin.slot}`;
    const what =
      `claims ${copy.tombstone ? "that another node has" : "to have"} generation ${copy.generation} of volume ${copy.name}, ` +
      `without proof; ${slot} is pinned to generation ${pin.generation} on ${pin.hostname}`;
    return finding("volume-claim-unproven", subjectOf(node), { what, key: `claim/${copy.name}`, slot });
  });
}

function staleCopyFindings(known: KnownCopies): Finding[] {
  return known.all.flatMap(({ node, copy, status }) => {
    const [pin] = known.pinsOf(copy);
    if (!pin || copy.sealed || isLost(node) || status === "current") return [];
    const key = `copy/${copy.name}`;
    if (status === "superseded") {
      const what = `its volume ${copy.name} was superseded by a move or restore, and can still be mounted`;
      return finding("volume-superseded", subjectOf(node), { what, key, volume: copy.name });
    }
    const slot = `${pin.serviceName}.${pin.slot}`;
    const what = `has a clone of volume ${copy.name}, to which ${slot} is pinned on ${pin.hostname}`;
    return finding("volume-cloned", subjectOf(node), { what, key, slot });
  });
}
