/** A restored store may have forgotten what was decided after its backup. */
import type { Transaction } from "../../store/transaction.ts";
import { doubtAllocations } from "./allocator/holdings.ts";
import { doubtRuns } from "./jobs/transitions.ts";
import { doubtMoves } from "./records/move.ts";
import { doubtCopies } from "./volumes/copies/follow.ts";

/** The first write to a restored store. `random` is from 0 to 1. */
export function markRestored(tx: Transaction, random: number, wall: number): void {
  doubtMoves(tx);
  doubtCopies(tx, wall);
  doubtRuns(tx);
  doubtAllocations(tx, random);
}
