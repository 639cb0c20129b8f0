/** Only the touched place of a spec changes, and nobody's change is undone unseen. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { edited, parseEdits } from "../../../src/console/edit.ts";

const spec = { Name: "web", Mode: { Replicated: { Replicas: 2 } }, Later: { unknown: [1] } };
const path = ["Mode", "Replicated", "Replicas"];

test("one place changes; the rest is the engine's own", () => {
  assert.deepEqual(edited(spec, [{ path, from: 2, to: 5 }]), { ...spec, Mode: { Replicated: { Replicas: 5 } } });
  assert.deepEqual(edited(spec, [{ path: ["New", "Deep"], to: 1 }]), { ...spec, New: { Deep: 1 } });
  assert.deepEqual(edited(spec, [{ path: ["Later"], from: { unknown: [1] } }]), { Name: "web", Mode: spec.Mode });
});

test("what somebody else changed meanwhile is not overwritten; the same wish twice is one", () => {
  assert.throws(() => edited(spec, [{ path, from: 3, to: 5 }]), /Mode.Replicated.Replicas was changed concurrently/);
  assert.deepEqual(edited(spec, [{ path, from: 1, to: 2 }]), spec);
});

test("paths from outside reach no prototypes", () => {
  const result = edited({}, [{ path: ["__proto__", "polluted"], to: true }]);
  assert.equal(({} as Record<string, unknown>).polluted, undefined);
  assert.equal(Object.getPrototypeOf(result), Object.prototype);
  for (const wrong of [{}, [{}], [{ path: [] }], [{ path: [1] }], Array(101).fill({ path: ["a"] })]) {
    assert.throws(() => parseEdits(wrong), JSON.stringify(wrong).slice(0, 40));
  }
});
