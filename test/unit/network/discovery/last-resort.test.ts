import assert from "node:assert/strict";
import { test } from "node:test";
import { LastResort } from "../../../../src/network/discovery/last-resort.ts";
import type { Participant } from "../../../../src/network/discovery/records.ts";
import type { ServiceBinding } from "../../../../src/network/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const port = { name: "", protocol: "tcp", targetPort: 5432, publishedPort: 5432 } as const;
const db: ServiceBinding = { id: "id1", name: "db", vip: "10.0.1.2", aliases: [], ingressPorts: [port] };
const web: ServiceBinding = { id: "id2", name: "web", vip: "10.0.1.3", aliases: [], ingressPorts: [] };
const task = (n: number, more: Partial<Participant> = {}): Participant => ({
  endpointId: `e${n}`,
  name: `db.${n}.x`,
  aliases: [`db-${n}`],
  address: `10.0.1.1${n}`,
  address6: "",
  service: db,
  draining: false,
  hostAddress: `192.0.2.${n}`,
  owner: `node${n}`,
  local: false,
  ...more,
});

function setUp(doubtful = task(1)) {
  const clock = new VirtualClock();
  const state = { responds: true, probes: 0, changes: 0 };
  const lastResort = new LastResort({
    clock,
    probe: async () => ++state.probes > 0 && state.responds,
    changed: () => state.changes++,
  });
  const beside = (...healthy: Participant[]) => lastResort.select("net", [doubtful], () => healthy);
  return { clock, state, lastResort, doubtful, beside };
}

test("a service's only backend stays while its host responds, and probing ends with the suspicion", async () => {
  const { clock, state, lastResort, doubtful, beside } = setUp();
  assert.equal(beside(task(2, { service: web }), task(3, { draining: true }))[0], doubtful);
  await clock.advanceAsync(5_000);
  assert.deepEqual([beside(), state.changes], [[doubtful], 0]);
  state.responds = false;
  await clock.advanceAsync(2_000);
  assert.deepEqual([beside(), state.changes], [[{ ...doubtful, service: undefined }], 1], "only its names stay");
  state.responds = true;
  await clock.advanceAsync(2_000);
  assert.deepEqual([beside(), state.changes], [[doubtful], 2]);
  lastResort.select("net", [], () => []);
  const { probes } = state;
  await clock.advanceAsync(10_000);
  assert.equal(state.probes, probes);
});

test("another backend displaces it permanently; it keeps the names that are its own", () => {
  const { doubtful, beside } = setUp();
  const [kept] = beside(task(2));
  assert.deepEqual(kept, { ...doubtful, service: undefined });
  assert.equal(beside()[0], kept);
  assert.deepEqual(beside(task(2, { aliases: ["db-1"] }))[0]?.aliases, []);
});

test("so does another service that was given its port, VIP or name, and an endpoint that was given its address", () => {
  for (const taken of [{ ingressPorts: [port] }, { vip: db.vip }, { name: db.name }]) {
    const kept = setUp().beside(task(2, { service: { ...web, ...taken } }));
    assert.deepEqual(kept, [{ ...task(1), service: undefined }]);
  }
  assert.deepEqual(setUp().beside(task(2, { service: web, address: task(1).address })), []);
});

test("a container outside of services keeps its names", () => {
  const { doubtful, beside } = setUp(task(1, { service: undefined }));
  assert.deepEqual(beside(task(2)), [doubtful]);
});
