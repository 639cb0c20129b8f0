/** What `service ps` shows for a pinned task that none of its data's nodes takes. This module is pure. */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import type { KnownCopies } from "../../../volumes/copies.ts";
import { storageName } from "../../../volumes/storage.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { isInvalid } from "../../tasks.ts";
import { adviceFor } from "../copies/advice.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { heldText } from "./access-placement.ts";
import { awaitedNodesText, splitDataWait } from "./blocked-updates.ts";

/** `allowed` are the nodes that have all the data, and `explanation` says why the scheduler has refused them. */
export function pinWaitText(
  name: string,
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
  const known = copies();
  const displaced = bound.flat().find((pin) => pin.displaced);
  if (displaced) {
    const copy = `the current copy of volume ${displaced.source}, which is not on ${displaced.hostname}`;
    return `waiting for ${copy}: ${adviceFor(displaced, known, view)}`;
  }
  const waiting = awaitedNodesText(bound, view);
  const [advice] = bound.flat().flatMap((pin) => adviceFor(pin, known, view) ?? []);
  if (advice) return `${waiting}; ${advice}`;
  if (allowed.some(({ node }) => !isInvalid(node))) return `${waiting}: ${explanation}`;
  return (allowed.length === 0 && splitDataWait(bound, name, view)) || waiting;
}
