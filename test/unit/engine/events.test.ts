import assert from "node:assert/strict";
import { test } from "node:test";
import { createEvents, matchesEvent } from "../../../src/engine/events.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

test("events are filtered as in Docker: subjects by id or name prefix, images exactly", () => {
  const id = "ab12".repeat(16);
  const attributes = { name: "web.1", image: "docker.io/library/nginx:1.27", "com.example": "x" };
  const event = { type: "container", action: "exec_start: sh -c x", id, attributes, scope: "local", at: 0 } as const;
  const chosen = (...pairs: [string, string][]) => {
    const filters = new Map<string, string[]>();
    for (const [key, value] of pairs) filters.set(key, [...(filters.get(key) ?? []), value]);
    return matchesEvent(event, filters);
  };
  assert.ok(chosen());
  assert.ok(
    chosen(["container", "ab12"]) &&
      chosen(["container", "web"]) &&
      chosen(["container", "no"], ["container", "web.1"]),
  );
  assert.ok(chosen(["event", "exec_start"]) && chosen(["event", "exec_start: sh -c x"]));
  assert.ok(
    chosen(["image", "nginx"]) &&
      chosen(["image", "docker.io/library/nginx:1.27"]) &&
      chosen(["label", "com.example=x"]),
  );
  assert.ok(!chosen(["image", "ngin"]) && !chosen(["image", "nginx:1.26"]), "an image must match exactly");
  assert.ok(!chosen(["container", "eb.1"]) && !chosen(["event", "exec"]) && !chosen(["type", "image"]));
  assert.ok(!chosen(["plugin", "x"]) && !chosen(["scope", "swarm"]) && !chosen(["label", "com.example=y"]));
});

test("task events are opt-in, past and future, and do not evict other events", async () => {
  const clock = new VirtualClock(1_000);
  const events = createEvents(clock);
  events.emit({ type: "volume", action: "create", id: "v", attributes: {} });
  for (let n = 0; n < 300; n++) events.emit({ type: "task", action: "update", id: `t${n}`, attributes: {} });
  const heard = async (filters: [string, string[]][]) => {
    const stop = new AbortController();
    const types: unknown[] = [];
    const reader = events.watch({ since: "0", filters: new Map(filters), signal: stop.signal });
    const reading = (async () => {
      for await (const event of reader) types.push(event.Type);
    })();
    await clock.advanceAsync(1);
    events.emit({ type: "task", action: "update", id: "last", attributes: {} });
    await clock.advanceAsync(1);
    stop.abort();
    await reading;
    return types;
  };
  assert.deepEqual(await heard([]), ["volume"]);
  assert.equal((await heard([["type", ["task"]]])).length, 257);
  assert.equal((await heard([["task", ["last"]]])).length, 3);
  assert.deepEqual(await heard([["type", ["volume"]]]), ["volume"]);
});

test("a client counts as a listener until it leaves", async () => {
  const events = createEvents(new VirtualClock());
  const client = new AbortController();
  const following = Array.fromAsync(events.watch({ filters: new Map(), signal: client.signal }));
  assert.equal(events.watchers(), 1);
  client.abort();
  await following;
  assert.equal(events.watchers(), 0);
});
