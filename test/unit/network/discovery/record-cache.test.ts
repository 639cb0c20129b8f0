import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { type ReceivedRecord, RecordCache } from "../../../../src/network/discovery/record-cache.ts";
import type { CachedRecord } from "../../../../src/network/store.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const record = (key: string): ReceivedRecord => ({
  table: "endpoint_table",
  key,
  value: Buffer.from([1, 2, 255]),
  owner: "a",
  ownerAddress: "192.0.2.1",
});

function setUp() {
  const clock = new VirtualClock();
  const files = new Map<string, readonly CachedRecord[]>();
  const heard = new Map<string, ReceivedRecord[]>([["net", [record("one")]]]);
  let writes = 0;
  const kept = new RecordCache({
    clock,
    log: nullLogger,
    heard: (networkId) => heard.get(networkId) ?? [],
    count: (networkId) => heard.get(networkId)?.length ?? 0,
    store: {
      records: (networkId) => [...(files.get(networkId) ?? [])],
      saveRecords: (networkId, records) => {
        writes++;
        files.set(networkId, records);
      },
      deleteRecords: (networkId) => files.delete(networkId),
    },
  });
  return { clock, files, heard, kept, writes: () => writes };
}

test("a burst of changes is written once, and read back unchanged", () => {
  const { clock, heard, kept, writes } = setUp();
  for (let i = 0; i < 50; i++) {
    heard.set("net", [record("one"), record(`two ${i}`)]);
    kept.changed("net");
    clock.advance(10);
  }
  clock.advance(600);
  assert.equal(writes(), 1);
  assert.deepEqual(kept.read("net"), [record("one"), record("two 49")]);
});

test("a graceful shutdown writes pending changes, and nothing is written after it", () => {
  const { clock, kept, writes } = setUp();
  kept.changed("net");
  kept.flush();
  assert.deepEqual(kept.read("net"), [record("one")]);
  clock.advance(10_000);
  assert.equal(writes(), 1);
});

test("leaving a network deletes its cache, even with a write pending", () => {
  const { clock, files, kept } = setUp();
  kept.changed("net");
  kept.flush();
  kept.changed("net");
  kept.forget("net");
  clock.advance(10_000);
  assert.equal(files.size, 0);
  kept.changed("net");
  kept.changed("other");
  kept.forgetAll(["net"]);
  clock.advance(10_000);
  assert.equal(files.size, 0);
});

test("a very large network is not cached at all until a graceful shutdown", () => {
  const { files, heard, kept } = setUp();
  kept.changed("net");
  kept.flush();
  heard.set("net", new Array(20_001).fill(record("one")));
  kept.changed("net");
  kept.flush();
  assert.equal(files.size, 0);
  kept.close();
  assert.equal(kept.read("net").length, 20_001);
  kept.forget("net");
  kept.close();
  assert.equal(files.size, 0);
});

test("the write interval of a changing network grows with its size", () => {
  const writesInAMinute = (records: number) => {
    const { clock, heard, kept, writes } = setUp();
    heard.set("net", new Array(records).fill(record("one")));
    for (let ms = 0; ms < 60_000; ms += 100) {
      kept.changed("net");
      clock.advance(100);
    }
    return writes();
  };
  assert.deepEqual([writesInAMinute(1_000), writesInAMinute(10_000)], [60, 6]);
});
