/** What a host's engine, builder and console retain. */
import assert from "node:assert/strict";
import { utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { nullLogger as log } from "../../../src/base/log.ts";
import { ContextCache } from "../../../src/builder/cache/context-cache.ts";
import { LoginRateLimiter } from "../../../src/console-server/team/login-rate-limit.ts";
import { SessionStore } from "../../../src/console-server/team/sessions.ts";
import { DeferredCleanup } from "../../../src/engine/deferred-cleanup.ts";
import { RetainedLogs } from "../../../src/engine/logs/retained-logs.ts";
import { EventStore } from "../../../src/engine/store/events.ts";
import { createEvents } from "../../../src/engine/events.ts";
import { FlowStore } from "../../../src/diagnostics/flows/store.ts";
import { cellOf } from "../../../src/diagnostics/stats/cells.ts";
import { StatsStore } from "../../../src/diagnostics/stats/store.ts";
import { execConfig } from "../../../src/engine/request-schemas.ts";
import { UsageHistory } from "../../../src/diagnostics/watch/usage-history.ts";
import { Records } from "../../../src/runtime/images/records.ts";
import { request, settle, testHost } from "../engine/fakes.ts";
import { type AgingRule, assertRetained, HOUR_MS, MINUTE_MS } from "./harness.ts";

export const storedEvents: AgingRule = ({ clock, dir }) => {
  const events = createEvents(clock);
  let store = new EventStore(dir, events, clock, log);
  return {
    close: () => store[Symbol.asyncDispose](),
    async restart() {
      await store[Symbol.asyncDispose]();
      store = new EventStore(dir, events, clock, log);
    },
    async live(day) {
      for (const _ of [1, 2]) events.emit({ type: "service", action: "update", id: String(day), attributes: {} });
      await store.flush();
      clock.advance(MINUTE_MS);
      if (day % 10 > 0) return;
      const stored = await store.read({ about: "", before: 0, limit: 100 });
      assertRetained(
        stored.map(({ id }) => Number(id)),
        day,
        7,
        8,
      );
    },
  };
};

export const removedTaskLogs: AgingRule = ({ clock, dir }) => {
  const open = () => new RetainedLogs(join(dir, "retained"), clock, log, new DeferredCleanup(clock, log));
  let store = open();
  const source = join(dir, "log");
  return {
    close: () => store[Symbol.asyncDispose](),
    async restart() {
      await store[Symbol.asyncDispose]();
      store = open();
    },
    async live(day) {
      const now = Math.ceil(clock.now());
      const id = String(day);
      writeFileSync(source, "line\n");
      const times = { createdAt: now, endedAt: now, removedAt: now };
      store.add(id, source, { serviceId: id, taskId: id, slot: 1, version: id, attributes: {}, ...times });
      clock.advance(HOUR_MS);
      await store.settled();
      assertRetained(store.services().map(Number), day, 6, 7);
    },
  };
};

export const flowLog: AgingRule = ({ clock, dir }) => {
  let store = new FlowStore(dir, clock, log);
  const party = { kind: "address", name: "192.0.2.1" } as const;
  const flow = {
    caller: party,
    callee: party,
    network: "",
    protocol: "tcp",
    verdict: "allowed",
    label: "",
    count: 1,
  } as const;
  return {
    restart() {
      store = new FlowStore(dir, clock, log);
    },
    async live(day) {
      await store.add({ samples: [{ ...flow, port: day }], lost: 0, recorded: [] });
      await store.flush();
      clock.advance(1);
      if (day % 10 > 0) return;
      const days = await Array.fromAsync(store.days());
      assertRetained(
        days.flatMap(({ flows }) => flows.map(({ port }) => port)),
        day,
        7,
      );
    },
  };
};

export const serviceStats: AgingRule = ({ clock, dir }) => {
  const store = new StatsStore(dir, log);
  return {
    close: () => store[Symbol.dispose](),
    restart: () => store[Symbol.dispose](),
    live(day) {
      const minute = Math.floor(clock.now() / MINUTE_MS);
      store.add(minute, new Map([[String(day), { stack: "", cell: cellOf(() => 1) }]]));
      assertRetained([...store.read(0, minute + 1, "").keys()].map(Number), day, 7);
    },
  };
};

export const usageHistory: AgingRule = ({ clock }) => {
  const start = () =>
    new UsageHistory(clock, (atMs) => ({ atMs, cpuNs: 0, cpus: 1, memory: 0, limit: 1, received: 0, sent: 0 }));
  let history = start();
  return {
    close: () => history[Symbol.dispose](),
    restart() {
      history[Symbol.dispose]();
      history = start();
    },
    live() {
      clock.advance(HOUR_MS);
      assert.equal(history.read().samples[0]?.ageMs, HOUR_MS);
    },
  };
};

/** Every day one exec finishes and one is never started. One runs all the time. */
export const execs: AgingRule = async () => {
  const host = await testHost();
  const { Id: id } = await host.engine.containers.create(request());
  await host.engine.containers.start(id);
  const createExec = async () => (await host.engine.containers.execCreate(id, execConfig({ Cmd: ["sh"] }, ""))).Id;
  const startExec = async () => {
    const started = await createExec();
    await host.engine.containers.execStart(started, { detach: true, tty: false });
    return { id: started, process: host.runtime.execs.pop()?.process };
  };
  let endless = await startExec();
  let recent: string[] = [];
  return {
    clock: host.clock,
    close: async () => await host[Symbol.asyncDispose](),
    async restart() {
      await host.restart();
      [endless, recent] = [await startExec(), []];
    },
    async live() {
      const short = await startExec();
      short.process?.end(0);
      await settle(1);
      recent = [...recent, short.id, await createExec()].slice(-200);
      for (const one of [endless.id, ...recent.slice(0, 2)])
        assert.equal(host.engine.containers.execInspect(one).ID, one);
    },
  };
};

/** Every day an image replaces the previous one. */
export const imageDetails: AgingRule = () => {
  let digest = "";
  const documents = () => ({
    schemaVersion: 2,
    config: { mediaType: "config", digest, size: 1 },
    layers: [],
    architecture: "amd64",
    os: "linux",
    rootfs: { type: "layers", diff_ids: [] },
  });
  const record = () => ({ name: digest, labels: { "skein.image.id": digest }, target: { digest, size: 1n } });
  const containerd = {
    call: () => ({}),
    images: { list: async () => ({ images: [record()] }), get: async () => ({ image: record() }) },
    content: { read: () => [{ data: Buffer.from(JSON.stringify(documents())) }] },
  } as never;
  let records = new Records(containerd);
  return {
    restart() {
      records = new Records(containerd);
    },
    async live(day) {
      digest = `sha256:${String(day).padStart(64, "0")}`;
      assert.deepEqual(
        (await records.list()).map(({ id }) => id),
        [digest],
      );
      assert.equal(await records.topOf(digest), "");
    },
  };
};

export const buildContexts: AgingRule = ({ clock, dir }) => {
  const start = () => new ContextCache(dir, () => clock.now());
  let cache = start();
  const began = clock.now();
  return {
    restart() {
      cache = start();
    },
    async live(day) {
      {
        await using mirror = cache.take(String(day));
        utimesSync(mirror.dir, new Date(clock.now()), new Date(clock.now()));
      }
      assertRetained(
        cache.list().map(({ lastUsedAt }) => Math.round((lastUsedAt - began) / (24 * HOUR_MS))),
        day,
        2,
      );
    },
  };
};

/** Every day one user signs in and then works daily, one signs in and leaves, and one address guesses passwords. */
export const consoleSessions: AgingRule = ({ clock }) => {
  const start = () => ({ sessions: new SessionStore(clock, 36), limiter: new LoginRateLimiter(clock) });
  let { limiter, sessions } = start();
  let opened: { day: number; busy: string; idle: string }[] = [];
  return {
    restart() {
      sessions[Symbol.dispose]();
      ({ limiter, sessions } = start());
      opened = [];
    },
    live(today) {
      const open = () => sessions.open({ by: "password", name: "ada", hash: "" }, "viewer");
      opened = [...opened.slice(-7), { day: today, busy: open(), idle: open() }];
      for (const { day, busy, idle } of opened) {
        sessions.find(busy)?.noteActivity();
        assert.equal(sessions.find(busy) !== undefined, today - day < 7);
        if (today - day <= 1) assert.ok(sessions.find(idle));
        else if (day % 2 === 0) assert.equal(sessions.find(idle), undefined);
      }
      const from = `10.0.${today >> 8}.${today & 255}`;
      for (let n = 0; n < 10; n++) limiter.failed(from);
      clock.advance(10 * MINUTE_MS - 1);
      assert.throws(() => limiter.check(from), /too many wrong passwords/);
      clock.advance(1);
      limiter.check(from);
    },
  };
};
