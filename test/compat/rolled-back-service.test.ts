/** A stored service after a rollback. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { atSpecVersion } from "../../src/swarm/manager/serving/control/preconditions.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";

test("a stored rollback distinguishes the clients that have read it from those that have not", () => {
  const bytes = readFileSync(new URL("fixtures/rolled-back-service-1.pb", import.meta.url));
  const service = decodeObject("service", bytes, 30n);
  const store = { get: () => service } as never;
  assert.equal(atSpecVersion(store, "app", 21n), service);
  assert.throws(() => atSpecVersion(store, "app", 20n), /update out of sequence/);
});
