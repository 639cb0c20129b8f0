import assert from "node:assert/strict";
import { test } from "node:test";
import { NetworkIndex } from "../../../src/network/network-index.ts";
import { network } from "./fixtures.ts";

test("networks are found by name and kind, as they come, change and go", () => {
  const [front, other] = ["1", "2"].map((id) => network({ id, name: "front", driver: "bridge" }));
  const overlay = network({ id: "3", name: "front", driver: "overlay" });
  assert.ok(front && other);
  const table = NetworkIndex.of([front, other, overlay]);
  const ids = (name: string) => table.named(name).map(({ spec }) => spec.id);
  assert.deepEqual([ids("front"), [...table.others()]], [["1", "2", "3"], [overlay]]);
  table.delete("1");
  // The same network with another description.
  table.set("2", { ...other, spec: { ...other.spec, name: "back" } });
  assert.deepEqual([ids("front"), ids("back"), ids("gone")], [["3"], ["2"], []]);
  table.delete("3");
  assert.deepEqual([ids("front"), [...table.others()], table.size], [[], [], 1]);
});
