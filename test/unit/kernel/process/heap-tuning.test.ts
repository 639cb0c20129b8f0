import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { cleanMappings, isCollectingOften } from "../../../../src/kernel/process/heap-tuning.ts";

const mapping = (head: string, anonymous: number) =>
  `${head}\nSize:                 40 kB\nRss:                  40 kB\nAnonymous:             ${anonymous} kB\nVmFlags: rd ex mr\n`;

test("only the program's unmodified file mappings are released", () => {
  const smaps = [
    mapping("00400000-00a00000 r--p 00000000 fd:01 1234                               /opt/a b/node", 0),
    mapping("00a00000-01000000 r-xp 00600000 fd:01 1234                               /opt/a b/node", 0),
    mapping("01000000-01100000 r--p 00c00000 fd:01 1234                               /opt/a b/node", 132),
    mapping("01100000-01200000 rw-p 00d00000 fd:01 1234                               /opt/a b/node", 0),
    mapping("01200000-01300000 r--s 00d00000 fd:01 1234                               /opt/a b/node", 0),
    mapping("7f0000000000-7f0000001000 r-xp 00000000 fd:01 99                         /lib/libc.so.6", 0),
    mapping("7f0000002000-7f0000003000 rw-p 00000000 00:00 0 ", 0),
    mapping("7ffc00000000-7ffc00021000 rw-p 00000000 00:00 0                          [stack]", 16),
  ].join("");
  assert.deepEqual(cleanMappings(smaps, "/opt/a b/node"), [
    { start: 0x400000, end: 0xa00000 },
    { start: 0xa00000, end: 0x1000000 },
  ]);
});

test("a process keeps working after releasing its pages", () => {
  const pageSize = Number(execFileSync("getconf", ["PAGESIZE"]));
  const residence = fileURLToPath(new URL("../../../../src/kernel/process/heap-tuning.ts", import.meta.url));
  const script = `
    import { openSync, readFileSync, readSync } from "node:fs";
    import { createHash } from "node:crypto";
    import { cleanMappings, releaseStartup } from ${JSON.stringify(residence)};
    const mappings = cleanMappings(readFileSync("/proc/self/smaps", "utf8"), process.execPath);
    const present = () => mappings.flatMap(({ start, end }) => {
      const pages = new BigInt64Array((end - start) / ${pageSize});
      readSync(openSync("/proc/self/pagemap"), pages, { position: (start / ${pageSize}) * 8 });
      return Array.from(pages, (entry) => entry < 0n);
    });
    const before = present();
    releaseStartup();
    const released = present().some((is, page) => before[page] && !is);
    const work = createHash("sha256").update(JSON.stringify([..."abc"].map((c) => c.toUpperCase()))).digest("hex");
    console.log(JSON.stringify({ released, work, sorted: [3, 1, 2].toSorted().join() }));`;
  const out = execFileSync(process.execPath, ["--input-type=module", "-e", script], { encoding: "utf8" });
  const result = JSON.parse(out);
  assert.ok(result.released, "pages of the program were unmapped");
  assert.equal(result.work, createHash("sha256").update('["A","B","C"]').digest("hex"));
  assert.equal(result.sorted, "1,2,3");
});

test("short-lived buffers are freed with hardly a major GC", () => {
  const script = `
    import { GCProfiler } from "node:v8";
    import { releaseStartup } from ${JSON.stringify(import.meta.resolve("../../../../src/kernel/process/heap-tuning.ts"))};
    releaseStartup();
    const profiler = new GCProfiler();
    profiler.start();
    for (let count = 0; count < 16_384; count++) {
      Buffer.allocUnsafeSlow(65_536).fill(1);
      if (count % 8 === 0) await new Promise(setImmediate);
    }
    console.log(profiler.stop().statistics.map(({ gcType }) => gcType).join());`;
  const { stdout, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", script], { encoding: "utf8" });
  assert.equal(stderr, "", "V8 knows the flags");
  assert.ok(stdout.includes("Scavenge") && (stdout.match(/MarkSweepCompact/g) ?? []).length <= 3, stdout);
});

test("a large heap may double between full collections", () => {
  const script = `
    import { releaseStartup } from ${JSON.stringify(import.meta.resolve("../../../../src/kernel/process/heap-tuning.ts"))};
    releaseStartup();
    const kept = Array.from({ length: 1e6 }, (_, n) => ({ n, list: [n] }));
    for (let count = 0; count < 2; count++) {
      gc();
      // Observers of a collection run in the following iterations of the event loop.
      for (let turn = 0; turn < 5; turn++) await new Promise(setImmediate);
    }
    process.exit(kept.length > 0 ? 0 : 1);`;
  const flags = ["--expose-gc", "--trace-gc-verbose", "--input-type=module"];
  const trace = execFileSync(process.execPath, [...flags, "-e", script], { encoding: "utf8" });
  const factors = [...trace.matchAll(/\[HeapController\] factor (\S+)/g)].map(([, factor]) => factor);
  assert.equal(factors.at(-1), "2.0");
});

test("frequent garbage collections mean that the process is busy", () => {
  const every = (ms: number, count: number) => Array.from({ length: count }, (_, n) => 5_000 + n * ms);
  assert.ok(isCollectingOften(every(100, 8), 5_750));
  assert.ok(!isCollectingOften(every(100, 7), 5_650), "too few collections");
  assert.ok(!isCollectingOften(every(200, 8), 6_400), "infrequent collections");
  assert.ok(!isCollectingOften(every(100, 8), 7_000), "the collections have stopped");
});
