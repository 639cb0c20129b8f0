/** What the dialog that removes a node says about its data. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { pinnedDataWarnings } from "../../../console/pinned-data.ts";
import type { StatefulSlotView } from "../../../src/swarm/volumes/slot-views.ts";

test("a node with pinned data gets the remedy for a lost host", () => {
  const slot = { name: "db.1", volumes: [{ source: "data" }] } as unknown as StatefulSlotView;
  assert.match(pinnedDataWarnings([slot], "one").at(-1) ?? "", /skein hosts remove one --lost/);
  assert.deepEqual(pinnedDataWarnings([], "one"), []);
});
