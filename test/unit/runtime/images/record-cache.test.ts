import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { ImageRecordCache, RecordSet } from "../../../../src/runtime/images/record-cache.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function mirrored(...first: string[]) {
  const there = { names: new Set(first), reads: 0, answer: Promise.resolve() };
  const clock = new VirtualClock();
  const mirror = new ImageRecordCache(async () => {
    there.reads++;
    const records = new RecordSet([...there.names].map((name) => ({ name, id: "x" })));
    await there.answer;
    return records;
  }, clock);
  const names = async () => (await mirror.records()).of("x").map(({ name }) => name);
  const add = (name: string) => mirror.write(name, { name, id: "x" }, async () => there.names.add(name));
  return { there, clock, mirror, names, add };
}

test("writes are visible in the cache immediately, and the records are listed only once", async () => {
  const { there, mirror, names, add } = mirrored("a", "b");
  assert.equal((await mirror.records()).all(), (await mirror.records()).all());
  await Promise.all([add("c"), add("b"), mirror.write("a", undefined, async () => there.names.delete("a"))]);
  assert.deepEqual(await names(), ["b", "c"]);
  assert.equal(there.reads, 1);
});

test("a listing that raced with a write is not cached", async () => {
  const { there, names, add } = mirrored("a");
  const late = Promise.withResolvers<void>();
  there.answer = late.promise;
  const first = names();
  await add("b");
  late.resolve();
  assert.deepEqual(await first, ["a"]);
  assert.deepEqual(await names(), ["a", "b"]);
});

test("a write with an unknown outcome invalidates the cache", async () => {
  const { there, mirror, names } = mirrored("a");
  await names();
  const lost = async () => {
    there.names.add("b");
    throw new Error("no answer");
  };
  await assert.rejects(mirror.write("b", { name: "b", id: "x" }, lost), /no answer/);
  assert.deepEqual(await names(), ["a", "b"]);
});

test("external removals appear within 30 s, without blocking a reader", async () => {
  const { there, clock, names } = mirrored("a", "b");
  await names();
  there.names.delete("a");
  clock.advance(30_001);
  assert.deepEqual(await names(), ["a", "b"]);
  await turn();
  assert.deepEqual(await names(), ["b"]);
  assert.equal(there.reads, 2);
});

test("moving a name between ids leaves other images' records unchanged", () => {
  const record = (name: string, id: string) => ({ name, id });
  const set = new RecordSet([record("b", "1"), record("a", "1"), record("c", "2"), record("d", "3")]);
  const untouched = set.of("3");
  set.all();
  set.set("c", record("c", "1"));
  set.set("a", undefined);
  assert.deepEqual(set.all(), [[record("b", "1"), record("c", "1")], [record("d", "3")]]);
  assert.equal(set.of("3"), untouched);
});
