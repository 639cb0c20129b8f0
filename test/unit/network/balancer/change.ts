import assert from "node:assert/strict";
import type { Nft } from "../../../../src/kernel/types.ts";
import type { VipService } from "../../../../src/network/balancer/types.ts";
import { vipTable } from "../../../../src/network/balancer/vip.ts";
import { diffNftTables } from "../../../../src/network/plan/nft-diff.ts";
import type { PlannedTable } from "../../../../src/network/plan/nft-table.ts";

/** Changes a loaded table without replacing it. */
export function change(nft: Nft, from: PlannedTable, to: PlannedTable): void {
  const step = diffNftTables(from, to);
  assert.ok(step !== undefined, "there is a step");
  if (typeof step === "string") nft.run(step);
  else nft.change(step);
}

export const changeVips = (nft: Nft, from: readonly VipService[], to: readonly VipService[]): void =>
  change(nft, vipTable(from), vipTable(to));
