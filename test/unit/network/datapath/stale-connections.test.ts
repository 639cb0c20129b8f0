import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { StaleConnectionReaper } from "../../../../src/network/datapath/stale-connections.ts";
import { VacantSlots } from "../../../../src/network/datapath/vacant-slots.ts";
import { Propagation } from "../../../../src/network/propagation.ts";
import { endpoint, network, sandbox, world } from "../fixtures.ts";

const CONTAINERS = 20;

test("table updates continue during a conntrack flush, but reuse an address only after it", async (t) => {
  const boxes = Array.from({ length: CONTAINERS }, (_, n) => sandbox(`c${n}`, [endpoint({ networkId: "n1" })]));
  const here = world([network({ id: "n1", name: "net", driver: "overlay" })], boxes);
  let swept = 0;
  /** For each change of the tables, how many containers had been swept by then. */
  const sweptAtChange: number[] = [];
  const core = {
    clock: systemClock,
    world: here,
    networks: here.networks,
    namespaces: { find: () => void swept++ },
    locks: { run: async (_key: string, job: () => Promise<void>) => await Promise.resolve().then(job) },
    settle: async () => void sweptAtChange.push(swept),
  };
  let addresses: string[] = [];
  const cluster = {
    allParticipants: () => addresses.map((address) => ({ address, owner: "node" })),
    isFinal: () => true,
    participants: () => [],
  };
  const gone = new StaleConnectionReaper(core as never, cluster as never);
  t.after(() => gone.close());
  const nothing = () => [];
  const datapath = { gone, prepare: nothing, changed: nothing, show: core.settle };
  const propagation = new Propagation({
    core,
    cluster,
    datapath,
    names: { changed: nothing },
    applied: nothing,
  } as never);
  for (addresses of [
    ["10.0.0.5", "10.0.0.6"],
    ["10.0.0.6"],
    ["10.0.0.6", "10.0.0.7"],
    ["10.0.0.5", "10.0.0.6", "10.0.0.7"],
  ]) {
    await propagation.changed("n1", "endpoints");
  }
  assert.deepEqual(sweptAtChange, [0, 0, 0, CONTAINERS]);
});

test("a slot's former address is reported once, when an active task of that slot appears in time", () => {
  const task = (name: string, more = {}) => ({ name, address: name, service: { id: name[0] }, ...more }) as never;
  const slots = new VacantSlots();
  slots.update([task("a.1.old"), task("a.2.old"), task("box", { service: undefined })], [], 0);
  const others = [task("b.1.x"), task("a.3.x"), task("a.1.x", { draining: true }), task("box", { service: undefined })];
  assert.deepEqual(slots.update([], others, 1), []);
  assert.deepEqual(slots.update([], [task("a.1.new")], 2), ["a.1.old"]);
  assert.deepEqual(slots.update([], [task("a.1.new")], 3), []);
  assert.deepEqual(slots.update([], [task("a.2.new")], 600_000), []);
});
