/**
 * Makes pinned slots wait until the nodes have reported their volumes. This is needed after the store has lost writes,
 * as in a restore from a backup: it may have forgotten a volume move, so its pins may be out of date.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import { reportsCopies } from "../../../../volumes/copies.ts";
import { isLost } from "../../../common/tasks.ts";

/** Whether the node's report is still awaited. A node that is down is not waited for, because it may never return. */
export const isAwaited = (node: Node | undefined): boolean =>
  node?.copiesAwaited === true && !isLost(node) && reportsCopies(node);

export const awaitedNode = (view: Reader): Node | undefined => view.all("node").find(isAwaited);
