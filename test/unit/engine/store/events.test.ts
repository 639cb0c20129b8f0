/** Stored events survive a restart and expire after seven days. */
import assert from "node:assert/strict";
import { appendFileSync, mkdtempSync, readdirSync, rmSync, truncateSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { createEvents } from "../../../../src/engine/events.ts";
import { EventStore } from "../../../../src/engine/store/events.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-history-"));
after(() => rmSync(dir, { recursive: true }));

const DAY = 86_400_000;
const all = { about: "", before: 0, limit: 100 };

test("events survive a restart, can be searched and paged, and expire", async () => {
  const clock = new VirtualClock(1_800_000_000_000);
  const events = createEvents(clock);
  const place = join(dir, "events");
  const first = new EventStore(place, events, clock, nullLogger);
  const task = (id: string, state: string) =>
    events.emit({ type: "task", action: "update", id, attributes: { service: "web", "state.new": state } });
  events.emit({ type: "service", action: "create", id: "s1", attributes: { name: "web" } });
  clock.advance(1);
  task("t1", "preparing");
  task("t1", "running");
  clock.advance(1);
  task("t1", "failed");
  events.emit({
    type: "task",
    action: "update",
    id: "attachment",
    attributes: { service: "", "state.new": "running" },
  });
  events.emit({ type: "container", action: "exec_create: sh", id: "c1", attributes: {} });
  await first[Symbol.asyncDispose]();
  // Simulate a crash in the middle of a line.
  const [file = ""] = readdirSync(place);
  appendFileSync(join(place, file), '{"at":17');

  const second = new EventStore(place, events, clock, nullLogger);
  const states = (await second.read(all)).map(({ action, attributes }) => attributes["state.new"] ?? action);
  assert.deepEqual(states, ["failed", "running", "create"], "newest first, without the events that are not stored");
  assert.equal((await second.read({ ...all, about: "web FAILED" })).length, 1);
  const [newest] = await second.read({ ...all, limit: 1 });
  assert.equal((await second.read({ ...all, before: newest?.at ?? 0 })).length, 2);

  for (let day = 0; day < 10; day++) {
    clock.advance(DAY + 1);
    events.emit({ type: "node", action: "update", id: "n", attributes: { name: `day${day}` } });
    await second.flush();
    await second[Symbol.asyncDispose]();
    await using next = new EventStore(place, events, clock, nullLogger);
    events.emit({ type: "node", action: "update", id: "n", attributes: { name: `day${day}b` } });
    await next.flush();
  }
  await using last = new EventStore(place, events, clock, nullLogger);
  const kept = await last.read(all);
  assert.ok(kept.every(({ at }) => at > clock.now() - 9 * DAY));
  assert.ok(kept.some(({ attributes }) => attributes.name === "day9b"));
  assert.equal(
    kept.some(({ attributes }) => attributes.name === "web"),
    false,
  );
});

test("a file that spans months stays while it has recent events, and the files total at most 64 MiB", async () => {
  const clock = new VirtualClock(1_800_000_000_000);
  const fileOf = (ageMs: number) => `${String(clock.now() - ageMs).padStart(15, "0")}.jsonl`;
  const remaining = async (ages: number[], bytes: number) => {
    const place = mkdtempSync(join(dir, "sizes-"));
    for (const age of ages) {
      appendFileSync(join(place, fileOf(age)), "");
      truncateSync(join(place, fileOf(age)), bytes);
    }
    await using store = new EventStore(place, createEvents(clock), clock, nullLogger);
    store.add({ type: "node", action: "update", id: "n", attributes: {} });
    await store.flush();
    return readdirSync(place).sort();
  };
  assert.deepEqual(await remaining([200 * DAY, 100 * DAY], 1), [100 * DAY, 0].map(fileOf));
  const ages = Array.from({ length: 20 }, (_, n) => 20 - n);
  assert.deepEqual(await remaining(ages, 4 << 20), [...ages.slice(-15), 0].map(fileOf));
  assert.equal((await remaining(ages, 1)).length, 20);
});

test("a swarm network that leaves this node is not recorded as removed", async () => {
  const clock = new VirtualClock(1_800_000_000_000);
  const events = createEvents(clock);
  await using store = new EventStore(join(dir, "networks"), events, clock, nullLogger);
  const ofSwarm = { type: "network", id: "n".repeat(25), attributes: { name: "shop" } } as const;
  const ofNode = { ...ofSwarm, attributes: { name: "shop", type: "overlay" } };
  events.emit({ ...ofSwarm, action: "create" });
  events.emit({ ...ofNode, action: "create" });
  events.emit({ ...ofNode, action: "destroy" });
  store.add({ ...ofNode, action: "destroy" });
  events.emit({ ...ofSwarm, action: "remove" });
  events.emit({ type: "network", action: "destroy", id: "b".repeat(64), attributes: { name: "own", type: "bridge" } });
  assert.deepEqual(
    (await store.read(all)).map(({ action, attributes }) => `${attributes.name} ${action}`),
    ["own destroy", "shop remove", "shop create"],
  );
});

test("an image's oversized labels are not stored with its container's events", async () => {
  const clock = new VirtualClock(1_800_000_000_000);
  const events = createEvents(clock);
  await using store = new EventStore(join(dir, "labels"), events, clock, nullLogger);
  const kept = { small: "label", name: "web", image: "app", exitCode: "1" };
  events.emit({ type: "container", action: "die", id: "c1", attributes: { large: "x".repeat(1 << 20), ...kept } });
  assert.deepEqual((await store.read(all))[0]?.attributes, kept);
});
