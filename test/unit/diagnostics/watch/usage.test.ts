/** Resource usage of hosts and containers: rates from counters, sampled only while there are watchers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { trafficBetween } from "../../../../src/diagnostics/watch/traffic.ts";
import type { TrafficRow, UsageRow, WatchLine } from "../../../../src/diagnostics/watch/types.ts";
import { busyNs, usageBetween } from "../../../../src/diagnostics/watch/usage.ts";
import type { PeerTraffic } from "../../../../src/network/types.ts";
import { eventually } from "../../../support/wait.ts";
import { request, testHost } from "../../engine/fakes.ts";

const reading = { atMs: 0, cpuNs: 0, memory: 0, limit: 0, received: 0, sent: 0 };

test("rates are per second; a counter reset yields zero", () => {
  const now = { ...reading, atMs: 2_000, cpuNs: 1e9, received: 5_000, sent: 0 };
  assert.deepEqual(usageBetween(reading, now), { cpu: 5e8, received: 2_500, sent: 0 });
  assert.deepEqual(usageBetween({ ...now, atMs: 0 }, { ...reading, atMs: 1 }), { cpu: 0, received: 0, sent: 0 });
  // user nice system idle iowait irq softirq steal guest
  assert.equal(busyNs("cpu  1 2 3 1000 1000 4 5 6 1\ncpu0 9 9 9"), 21e7);
});

test("nothing is sampled without watchers; with one, the host and each running container are", async () => {
  await using host = await testHost();
  const { Id } = await host.engine.containers.create(request({ name: "web" }));
  await host.engine.containers.start(String(Id));
  let reads = 0;
  const stats = async () => {
    reads++;
    const cpu = {
      usageNs: reads * 1e9,
      userNs: 0,
      systemNs: 0,
      throttling: { periods: 0, throttledPeriods: 0, throttledNs: 0 },
    };
    const memory = { usage: 700, limit: 1_000, stats: { inactive_file: 200 } };
    return { read: "", cpu, memory, pids: { current: 1 }, blkio: [] };
  };
  Object.assign(host.runtime, { stats });
  await host.clock.advanceAsync(60_000);
  assert.equal(reads, 0);
  const stop = new AbortController();
  const updates: WatchLine<UsageRow>[] = [];
  const reading = (async () => {
    for await (const line of host.diagnostics.watch.open(["usage"], stop.signal))
      updates.push(line as WatchLine<UsageRow>);
  })();
  // Files are read in between, which takes real time.
  await eventually("the first sample", async () => {
    await host.clock.advanceAsync(200);
    return updates.some(({ set }) => set);
  });
  const rows = updates.flatMap(({ set }) => set ?? []);
  const own = rows.find(({ id }) => id === Id);
  assert.deepEqual([own?.memory, own?.limit], [500, 1_000]);
  assert.ok((own?.cpu ?? 0) > 0);
  assert.ok(rows.some(({ id }) => id === "host"));
  stop.abort();
  await reading;
  const before = reads;
  await host.clock.advanceAsync(60_000);
  assert.equal(reads, before, "sampling stops with the last watcher");
});

const peer = {
  way: "calls",
  peer: "10.0.1.2",
  network: "net",
  service: "db",
  opened: 0,
  open: 0,
  sent: 0,
  received: 0,
};

test("traffic is a rate per service since each container's last reading; new containers have none yet", () => {
  const at = (atMs: number, ...peers: Partial<PeerTraffic>[]) => ({
    atMs,
    peers: new Map(peers.map((one) => [`calls ${one.peer ?? ""}`, { ...peer, ...one } as PeerTraffic])),
  });
  const before = new Map([["a", at(0, { peer: "1", opened: 10, sent: 500 })]]);
  const now = new Map([
    ["a", at(2_000, { peer: "1", opened: 13, sent: 100, open: 2 }, { peer: "2", opened: 4, received: 900 })],
    ["b", at(2_000, { peer: "1", opened: 99 })],
  ]);
  const rows = [...trafficBetween(before, now).values()];
  const row = { id: "calls net db", way: "calls", network: "net", service: "db" };
  assert.deepEqual(rows, [{ ...row, opened: 3.5, open: 2, sent: 0, received: 450 }]);
  assert.equal(
    trafficBetween(now, new Map([["b", at(3_000, { peer: "1", opened: 99 })]])).size,
    0,
    "an idle peer has no row",
  );
});

test("a service's traffic is counted in its own running containers while there are watchers", async () => {
  await using host = await testHost();
  const make = async (name: string, service: string, isTask = true) => {
    const { Id } = await host.engine.containers.create({
      ...request({ name, config: { Labels: { "com.docker.swarm.service.name": service } } }),
      ...(isTask && { task: { files: [], attachments: [] } }),
    });
    await host.engine.containers.start(String(Id));
    return String(Id);
  };
  const [api] = [await make("api.1", "api"), await make("web.1", "web")];
  await make("only-labelled", "api", false);
  const asked: (readonly [string, readonly string[]])[] = [];
  let opened = 0;
  Object.assign(host.network, {
    countTraffic: async (asker: string, ids: ReadonlySet<string>) => void asked.push([asker, [...ids]]),
    traffic: () => {
      opened += 10;
      return [{ ...peer, opened }];
    },
  });
  await host.clock.advanceAsync(60_000);
  assert.deepEqual(asked, []);
  const stop = new AbortController();
  const updates: WatchLine<TrafficRow>[] = [];
  const reading = (async () => {
    for await (const line of host.diagnostics.watch.open(["traffic:api"], stop.signal))
      updates.push(line as (typeof updates)[0]);
  })();
  await eventually("the first sample", async () => {
    await host.clock.advanceAsync(200);
    return updates.some(({ set }) => set);
  });
  assert.equal(updates.flatMap(({ set = [] }) => set)[0]?.service, "db");
  assert.deepEqual(asked.at(-1), ["api", [api]]);
  stop.abort();
  await reading;
  assert.deepEqual(asked.at(-1), ["api", []]);
  const before = asked.length;
  await host.clock.advanceAsync(60_000);
  assert.equal(asked.length, before, "counting stops with the last watcher");
});
