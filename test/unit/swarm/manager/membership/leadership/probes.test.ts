import assert from "node:assert/strict";
import { test } from "node:test";
import { Probes } from "../../../../../../src/swarm/manager/membership/leadership/probes.ts";

test("probes reuse one connection, and a manager is unreachable after two failures", async () => {
  const events: string[] = [];
  let answers = true;
  const probes = new Probes((addr) => {
    events.push(`open ${addr}`);
    return { check: async () => assert.ok(answers), close: () => void events.push(`close ${addr}`) };
  });
  const round = async (addr: string) => {
    await probes.round(new Map([["m", addr]]));
    return [probes.isReachable("m"), ...events.splice(0)];
  };
  assert.deepEqual(await round("a"), [true, "open a"]);
  assert.deepEqual(await round("a"), [true]);
  answers = false;
  assert.deepEqual(await round("a"), [true, "close a"]);
  assert.deepEqual(await round("a"), [false, "open a", "close a"]);
  answers = true;
  assert.deepEqual(await round("a"), [true, "open a"]);
  assert.deepEqual(await round("b"), [true, "close a", "open b"]);
  probes.close();
  assert.deepEqual(events, ["close b"]);
});
