import assert from "node:assert/strict";
import { test } from "node:test";
import type { Participant } from "../../../../src/network/discovery/records.ts";
import { SupersededTasks } from "../../../../src/network/discovery/superseded.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function task(name: string, createdAt?: number, isFinal = true): Participant {
  const [id = ""] = name.split(".");
  const generation = createdAt === undefined ? undefined : { createdAt, isFinal };
  const service = { id, name: id, vip: "", aliases: [], ingressPorts: [], generation };
  const place = { address: "10.0.1.4", address6: "", hostAddress: "192.0.2.2", owner: "node", local: false };
  return { endpointId: name, name, aliases: [], service, draining: false, ...place };
}

function network() {
  const clock = new VirtualClock();
  const onExpiry = test.mock.fn();
  const tasks = new SupersededTasks(clock, onExpiry);
  const serving = (all: Participant[], doubtful: Participant[] = []) => {
    tasks.update(all, doubtful);
    return tasks.applyTo(all).filter(({ draining }) => !draining);
  };
  return { clock, tasks, serving, expiries: () => onExpiry.mock.callCount() };
}

const old = task("db.1.old", 1);
const next = task("db.1.next", 2);

test("only a later stateful task of the same slot supersedes a task", () => {
  assert.deepEqual(network().serving([next, old]), [next]);
  assert.deepEqual(network().serving([old, next], [next]), [next]);
  const unrelated = [
    old,
    task("db.2.x", 2),
    task("web.1.x", 2),
    task("db.1.docker"),
    task("all.n1.x", 1),
    task("all.n2.x", 2),
  ];
  assert.deepEqual(network().serving(unrelated), unrelated);
});

test("a task takes over again when its start-first successor is cancelled, lost or gone", () => {
  const { serving } = network();
  const beside = task("db.1.next", 2, false);
  assert.deepEqual(serving([old, beside]), [beside]);
  assert.deepEqual(serving([old, { ...beside, draining: true }]), [old]);
  assert.deepEqual(serving([old, beside], [beside]), [old, beside]);
  assert.deepEqual(serving([old]), [old]);
});

test("a replaced task stays out for ten minutes after its last successor", () => {
  const { serving, clock, expiries } = network();
  serving([old, next]);
  assert.deepEqual(serving([old]), []);
  serving([old, next]);
  clock.advance(3_600_000);
  serving([]);
  clock.advance(599_000);
  assert.deepEqual([serving([old]), expiries()], [[], 0]);
  clock.advance(1_000);
  assert.deepEqual([serving([old]), expiries()], [[old], 1]);
});

test("a task that is gone does not supersede a new one, even if the clock was set back", () => {
  const { serving } = network();
  serving([next]);
  assert.deepEqual(serving([old]), [old]);
});

test("a superseded task keeps its object identity, and closing leaves no timer", () => {
  const { serving, tasks, clock, expiries } = network();
  serving([old, next]);
  assert.equal(tasks.applyTo([old])[0], tasks.applyTo([old])[0]);
  serving([]);
  tasks.close();
  clock.advance(3_600_000);
  assert.equal(expiries(), 0);
});
