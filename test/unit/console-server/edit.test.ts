/** Edits change only their own fields and never silently overwrite a concurrent change. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { withEdits, parseEdits } from "../../../src/console-server/edit.ts";

const spec = { Name: "web", Mode: { Replicated: { Replicas: 2 } }, Later: { unknown: [1] } };
const path = ["Mode", "Replicated", "Replicas"];

test("an edit changes one field and preserves the others", () => {
  assert.deepEqual(withEdits(spec, [{ path, from: 2, to: 5 }]), { ...spec, Mode: { Replicated: { Replicas: 5 } } });
  assert.deepEqual(withEdits(spec, [{ path: ["New", "Deep"], to: 1 }]), { ...spec, New: { Deep: 1 } });
  assert.deepEqual(withEdits(spec, [{ path: ["Later"], from: { unknown: [1] } }]), { Name: "web", Mode: spec.Mode });
});

test("a concurrent change is a conflict, and repeating an edit is idempotent", () => {
  assert.throws(() => withEdits(spec, [{ path, from: 3, to: 5 }]), /Replicas was changed concurrently and is now 2/);
  assert.deepEqual(withEdits(spec, [{ path, from: 1, to: 2 }]), spec);
});

test("edit paths cannot pollute prototypes", () => {
  const result = withEdits({}, [{ path: ["__proto__", "polluted"], to: true }]);
  assert.equal(({} as Record<string, unknown>).polluted, undefined);
  assert.equal(Object.getPrototypeOf(result), Object.prototype);
  for (const wrong of [{}, [{}], [{ path: [] }], [{ path: [1] }], Array(101).fill({ path: ["a"] })]) {
    assert.throws(() => parseEdits(wrong), JSON.stringify(wrong).slice(0, 40));
  }
});
