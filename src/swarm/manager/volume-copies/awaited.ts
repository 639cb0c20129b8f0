/** A store that has lost writes may have forgotten a move or a restore, so its pins wait for the nodes' reports. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../store/memory.ts";
import type { Transaction } from "../../store/transaction.ts";
import { reportsCopies } from "../../volumes/copies.ts";
import { isLost } from "../tasks.ts";

export function doubtCopies(tx: Transaction): void {
  if (!tx.all("cluster")[0]?.volumePins.length) return;
  for (const node of tx.all("node")) tx.update("node", { ...node, copiesAwaited: true });
}

/** A node that is down is not waited for: it may never return. */
export const isAwaited = (node: Node | undefined): boolean =>
  node?.copiesAwaited === true && !isLost(node) && reportsCopies(node);

export const awaitedNode = (view: Reader): Node | undefined => view.all("node").find(isAwaited);
