/** What `service ps` shows for a pinned task that none of its data's nodes takes. This module is pure. */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { shellWord } from "../../../../base/quoting.ts";
import type { Reader } from "../../../store/memory.ts";
import type { KnownCopies } from "../../../volumes/copies.ts";
import { isBindPath, storageName } from "../../../volumes/storage.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { isInvalid } from "../../tasks.ts";
import { adviceFor } from "../copies/advice.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { heldText } from "./access-placement.ts";

/** `allowed` are the nodes that have all the data, and `explanation` says why the scheduler has refused them. */
export function pinWaitText(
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
  const byNode = Map.groupBy(bound.flat(), ({ nodeId }) => nodeId);
  const places = [...byNode].map(([nodeId, pins]) => {
    const node = view.get("node", nodeId);
    const name = node?.description?.hostname || pins[0]?.hostname || nodeId;
    const sources = [...new Set(pins.map(({ source }) => storageName(source)))].join(" and ");
    return `${node ? "" : "removed "}node ${name}, which has ${sources}`;
  });
  const waiting = `waiting for ${places.join(", and ")}`;
  const [advice] = bound.flat().flatMap((pin) => adviceFor(pin, known, view) ?? []);
  if (advice) return `${waiting}; ${advice}`;
  if (allowed.some(({ node }) => !isInvalid(node))) return `${waiting}: ${explanation}`;
  const moving = bound
    .flat()
    .findLast(({ serviceName, source }) => !isBindPath(source) && view.byName("service", serviceName));
  const staying = bound.flat().find(({ nodeId }) => nodeId !== moving?.nodeId);
  if (allowed.length > 0 || bound.length < 2 || !staying) return waiting;
  const move = `skein service move ${moving?.serviceName}.${moving?.slot} ${shellWord(staying.hostname)}`;
  const together = moving ? `To bring them together, run '${move}'. ` : "";
  return (
    `${waiting}: no node has them all. ${together}` +
    "To give this service its own volume instead, set the label skein.replica.volumes=separate"
  );
}
