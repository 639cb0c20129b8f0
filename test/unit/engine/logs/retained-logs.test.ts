/** The logs of removed tasks: what a node retains, for how long, and how it is read. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { LogStream, LogSubscriptionOptionsSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { DeferredCleanup } from "../../../../src/engine/deferred-cleanup.ts";
import { DiskPressure } from "../../../../src/engine/disk-pressure.ts";
import { RetainedLogs } from "../../../../src/engine/logs/retained-logs.ts";
import { removedTaskLogs } from "../../../../src/engine/swarm/removed-task-logs.ts";
import type { RetainedTask } from "../../../../src/engine/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { request, testHost } from "../fakes.ts";

const KIB = 1024;
const DAY_MS = 86_400_000;
type Options = MessageInitShape<typeof LogSubscriptionOptionsSchema>;

/** Returns "SLOT.TASK line" for each line, by sequence. */
async function sequencesOf(store: Parameters<typeof removedTaskLogs>[0], options: Options = {}, service = "web") {
  const { signal } = new AbortController();
  const found = await removedTaskLogs(store).read(service, create(LogSubscriptionOptionsSchema, options), signal);
  const sequences = await Promise.all(found.map((sequence) => Array.fromAsync(sequence)));
  return sequences.map((batches) =>
    batches.flatMap(({ slot, taskId, lines }) => lines.map(({ data }) => `${slot}.${taskId} ${data}`.trim())),
  );
}

function testStore(maxBytes?: number) {
  const root = mkdtempSync(join(tmpdir(), "skein-retained-"));
  const dir = join(root, "retained");
  const clock = new VirtualClock(1_700_000_000_000);
  const open = () => new RetainedLogs(dir, clock, nullLogger, new DeferredCleanup(clock, nullLogger), maxBytes);
  const encode = (lines: readonly string[]) =>
    lines.map((log) => `${JSON.stringify({ log: `${log}\n`, stream: "stdout", time: new Date(clock.now()) })}\n`);
  const it = {
    dir,
    clock,
    store: open(),
    /** Runs a task for a second, and removes it. `files` has the lines of each file, by suffix. */
    async remove(taskId: string, files: Record<string, readonly string[]>, more: Partial<RetainedTask> = {}) {
      clock.advance(1);
      const createdAt = clock.now();
      const source = join(root, taskId, "c-json.log");
      mkdirSync(join(root, taskId));
      for (const [suffix, lines] of Object.entries(files)) {
        const text = encode(lines).join("");
        writeFileSync(source + suffix, suffix.endsWith(".gz") ? gzipSync(text) : text);
      }
      clock.advance(1000);
      const times = { createdAt, endedAt: clock.now(), removedAt: clock.now() };
      it.store.add(taskId, source, {
        serviceId: "web",
        taskId,
        slot: 1,
        version: "1",
        attributes: {},
        ...times,
        ...more,
      });
      rmSync(join(root, taskId), { recursive: true });
      await it.store.settled();
    },
    tasks: (service = "web") =>
      it.store
        .of(service)
        .map(({ taskId }) => taskId)
        .sort(),
    lines: async (options?: Options) => (await sequencesOf(it.store, options)).flat(),
    async restart() {
      await it.store[Symbol.asyncDispose]();
      it.store = open();
      await it.store.settled();
    },
    async [Symbol.asyncDispose]() {
      await it.store[Symbol.asyncDispose]();
      rmSync(root, { recursive: true });
    },
  };
  return it;
}

test("a task's log outlives its container and the daemon, unless its driver stores nothing", async () => {
  await using host = await testHost();
  const run = async (task: string, slot: string, LogConfig = {}, isTask = true) => {
    const Labels = {
      "com.docker.swarm.service.id": "web",
      "com.docker.swarm.task.id": task,
      "com.docker.swarm.task.name": `web.${slot}.${task}`,
    };
    const { Id } = await host.engine.containers.create({
      ...request({ config: { Labels }, host: { LogConfig } }),
      ...(isTask && { task: { attachments: [], files: [], version: `of ${task}` } }),
    });
    const { log } = host.engine.context.registry.get(Id);
    for (const stream of ["stdout", "stderr"] as const)
      log.write({ stream, at: host.clock.now(), data: Buffer.from(`${stream}\n`) });
    log.end();
    await host.engine.containers.remove(Id, { force: true, volumes: true });
    host.clock.advance(1000);
  };
  const gelf = { "gelf-address": "udp://127.0.0.1:9" };
  await run("plain", "12");
  await run("global", "1node", { Type: "local" });
  await run("forwarded", "2", { Type: "gelf", Config: gelf });
  await run("uncached", "3", { Type: "gelf", Config: { ...gelf, "cache-disabled": "true" } });
  await run("none", "4", { Type: "none" });
  await run("standalone", "5", {}, false);
  await host.engine[Symbol.asyncDispose]();
  await host.restart();
  const { retainedLogs } = host.engine;
  assert.deepEqual(await sequencesOf(retainedLogs, { streams: [LogStream.STDERR] }), [
    ["12.plain stderr", "0.global stderr", "2.forwarded stderr"],
  ]);
  assert.deepEqual(
    retainedLogs
      .of("web")
      .map(({ version }) => version)
      .sort(),
    ["of forwarded", "of global", "of plain"],
  );
});

test("logs are deleted after seven days, or with their service", async () => {
  await using it = testStore();
  await it.remove("old", { "": ["a"] });
  await it.remove("silent", { "": [] });
  it.clock.advance(7 * DAY_MS - 3_600_000);
  await it.remove("new", { "": ["b"] });
  await it.remove("db", { "": ["c"] }, { serviceId: "db" });
  await it.restart();
  assert.deepEqual(it.tasks(), ["new", "old"]);
  it.clock.advance(2 * 3_600_000);
  await it.store.settled();
  assert.deepEqual(it.tasks(), ["new"]);
  await it.store.removeServices(["web", "unknown"]);
  assert.deepEqual([it.store.services(), readdirSync(it.dir)], [["db"], ["db"]]);
});

test("a crash loop displaces neither the last task of an earlier version nor another service's logs", async () => {
  // Each task takes three blocks, so five fit.
  await using it = testStore(60 * KIB);
  await it.remove("db", { "": ["x"] }, { serviceId: "db" });
  await it.remove("first", { "": ["x"] });
  await it.remove("good", { "": ["x"] });
  for (let crash = 10; crash < 30; crash++) await it.remove(`crash${crash}`, { "": ["x"] }, { version: "2" });
  assert.deepEqual(it.tasks(), ["crash26", "crash27", "crash28", "crash29", "good"]);
  assert.deepEqual(it.tasks("db"), ["db"]);
  for (const version of "3456") await it.remove(`release${version}`, { "": ["x"] }, { version });
  assert.deepEqual(it.tasks(), ["crash29", "release3", "release4", "release5", "release6"]);
  assert.equal(readdirSync(it.dir).length, 6);
});

test("a crash loop displaces the last task of no replica", async () => {
  await using it = testStore(60 * KIB);
  for (const slot of [1, 2, 3]) await it.remove(`good${slot}`, { "": ["x"] }, { slot });
  for (let crash = 10; crash < 20; crash++) await it.remove(`crash${crash}`, { "": ["x"] }, { version: "2" });
  assert.deepEqual(it.tasks(), ["crash18", "crash19", "good1", "good2", "good3"]);
});

test("a log that is too large loses its oldest lines", async () => {
  await using it = testStore(60 * KIB);
  const filler = (letter: string) => [letter.repeat(19 * KIB)];
  await it.remove("rotated", { "": filler("c"), ".1": filler("b"), ".2": filler("a") });
  assert.deepEqual(
    (await it.lines()).map((line) => line.at(-1)),
    ["b", "c"],
  );
  await it.store.removeServices(["web"]);
  await it.remove("unlimited", { "": Array.from({ length: 5000 }, (_, line) => String(line)) });
  const kept = (await it.lines()).map((line) => Number(line.split(" ")[1]));
  assert.ok(kept.length > 300 && it.store.bytes <= 60 * KIB, `${kept.length} lines`);
  assert.deepEqual(
    kept,
    kept.map((_, index) => 5000 - kept.length + index),
  );
});

test("a nearly full disk loses these logs first, and only as many as it must", async () => {
  await using it = testStore();
  const large = { "": ["x".repeat(17 * KIB * KIB)] };
  await it.remove("last", large, { serviceId: "db" });
  await it.remove("earlier", large);
  await it.remove("later", large);
  let other = 890;
  const usageOf = async (dir: string) => {
    const bavail = dir === "/data" ? 1000 - other - Math.ceil(it.store.bytes / KIB / KIB) + 40 : 0;
    return { bsize: KIB * KIB, blocks: 1000, bavail, files: 0, ffree: 0 };
  };
  const check = async (dirs: string[]) => {
    using pressure = new DiskPressure(dirs, it.clock, nullLogger, { usageOf, reclaim: () => it.store.reclaim() });
    await pressure.check();
    return [pressure.problem !== undefined, ...it.tasks("db"), ...it.tasks()];
  };
  assert.deepEqual(await check(["/data"]), [false, "last", "later"]);
  assert.deepEqual(await check(["/data", "/volumes"]), [true, "last", "later"], "another disk is full");
  other = 990;
  assert.deepEqual(await check(["/data"]), [true]);
});

test("tasks are read in few sequences, with their rotated files, a common tail, and since", async () => {
  await using it = testStore();
  const start = it.clock.now();
  await it.remove("a", { "": ["3"], ".1": ["2"], ".2.gz": ["1"], ".sent": ["no"], ".gz.tmp": ["no"] });
  await it.remove("b", { "": ["4", "5"] });
  const since = { seconds: BigInt(Math.floor(it.clock.now() / 1000)) };
  await it.remove("c", { "": ["6"] }, { createdAt: start + 500, slot: 2 });
  assert.deepEqual(await sequencesOf(it.store), [["1.a 1", "1.a 2", "1.a 3", "1.b 4", "1.b 5"], ["2.c 6"]]);
  assert.deepEqual((await it.lines({ tail: -3n })).sort(), ["1.b 5", "2.c 6"]);
  assert.deepEqual(await it.lines({ tail: -1n }), []);
  assert.deepEqual(await it.lines({ since }), ["2.c 6"]);
});

test("an interrupted directory is removed, and one of a later version is left alone", async () => {
  await using it = testStore();
  for (const name of ["interrupted", "later"]) mkdirSync(join(it.dir, name), { recursive: true });
  writeFileSync(join(it.dir, "later/task.json"), '{"format":99}');
  await it.restart();
  assert.deepEqual([it.store.services(), readdirSync(it.dir)], [[], ["later"]]);
});
