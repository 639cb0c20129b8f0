import assert from "node:assert/strict";
import { test } from "node:test";
import { LearnedAddresses, MAX_LEARNED, type LearnedAddress } from "../../../../src/network/policy/learned.ts";
import { addressesIn } from "../../../../src/network/dns/resolver/addresses.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const MINUTE = 60_000;

function host(stored: LearnedAddress[] = []) {
  const [clock, running, used] = [new VirtualClock(), new Set(["one", "two"]), new Set<string>()];
  const users = { tasksOf: () => [...running], connections: async () => used };
  const learned = new LearnedAddresses(clock, stored, users, () => {});
  const answer = (task: string, addresses: string[], { ttl = 1, name = "example.com", isPrefetched = false } = {}) =>
    learned.add({
      service: "api",
      task,
      name,
      isPrefetched,
      addresses: addresses.map((address) => ({ address, ttl })),
    });
  const after = async (minutes: number) => {
    await clock.advanceAsync(minutes * MINUTE);
    return learned
      .of("api")
      .map(({ address }) => address)
      .sort();
  };
  return { learned, running, used, answer, after };
}

test("a superseded address stays for its TTL, an hour at least", async () => {
  const { answer, after } = host();
  assert.ok(answer("one", ["192.0.2.1"]).isNew && answer("one", ["192.0.2.2"], { ttl: 3 * 3600 }).isNew);
  assert.deepEqual(answer("one", ["192.0.2.2"]), { isNew: false, hasChanged: false });
  answer("one", ["192.0.2.3"]);
  assert.deepEqual(await after(59), ["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
  assert.deepEqual(await after(10), ["192.0.2.2", "192.0.2.3"], "a shorter TTL does not shorten an earlier one");
  assert.deepEqual(await after(120), ["192.0.2.3"]);
});

test("each running task keeps its latest answer for each name and family, also across a restart", async () => {
  const first = host();
  first.answer("one", ["192.0.2.1", "192.0.2.2"]);
  first.answer("one", ["2001:db8::1"]);
  first.answer("one", []);
  first.answer("one", ["192.0.2.3"], { name: "example.org" });
  first.answer("one", ["192.0.2.4"], { isPrefetched: true });
  first.answer("two", ["192.0.2.5"]);
  const all = await first.after(0);
  assert.deepEqual([all.length, await first.after(24 * 60)], [6, all]);
  const { learned, running, after } = host(first.learned.all());
  assert.deepEqual([await after(24 * 60), learned.lasting().length], [all, 6]);
  running.delete("one");
  assert.deepEqual(await after(30), ["192.0.2.5"]);
});

test("what an earlier version stored belongs to every running task", async () => {
  const { answer, after } = host([{ service: "api", name: "example.com", address: "192.0.2.1" }]);
  answer("one", ["192.0.2.2"]);
  assert.deepEqual(await after(180), ["192.0.2.1", "192.0.2.2"]);
  answer("two", ["192.0.2.2"]);
  assert.deepEqual(await after(30), ["192.0.2.2"]);
});

test("a superseded address stays while it is used", async () => {
  const { answer, used, after } = host();
  answer("one", ["192.0.2.1"]);
  answer("one", ["192.0.2.2"]);
  used.add("api 192.0.2.1");
  assert.equal((await after(600)).length, 2);
  used.clear();
  assert.deepEqual([(await after(55)).length, await after(10)], [2, ["192.0.2.2"]]);
});

test("each service has its own bound, which drops superseded addresses first", () => {
  const { learned, answer } = host([{ service: "web", name: "example.com", address: "192.0.2.1" }]);
  answer("one", ["192.0.2.1"], { name: "once.example.com" });
  for (let n = 0; n < MAX_LEARNED; n++) answer("one", [`10.0.${n >> 8}.${n & 255}`]);
  const addresses = learned.of("api").map(({ address }) => address);
  assert.deepEqual(
    [addresses.length, addresses.slice(0, 2), learned.of("web").length],
    [MAX_LEARNED, ["192.0.2.1", "10.0.0.1"], 1],
  );
});

test("a malformed response has no addresses", () => {
  assert.deepEqual(addressesIn(Buffer.from("0001818000010005", "hex"), "example.com"), []);
});
