import assert from "node:assert/strict";
import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { nullLogger } from "../../../../src/base/log.ts";
import { Backpressure } from "../../../../src/engine/logs/backpressure.ts";
import { LogWriteBuffer } from "../../../../src/engine/logs/write-buffer.ts";
import { LineCutter, MAX_LINE } from "../../../../src/engine/logs/lines.ts";
import { ContainerLog } from "../../../../src/engine/logs/log.ts";
import { rotationOf } from "../../../../src/engine/logs/rotation.ts";
import type { LogOptions } from "../../../../src/engine/types.ts";
import { FakeProcess } from "../fakes.ts";

const AT = 1_700_000_000_000;
const chunk = (text: string, stream: "stdout" | "stderr" = "stdout", at = AT) => ({
  stream,
  data: Buffer.from(text),
  at,
});

function withLog(config: Record<string, string> = {}, type = "json-file") {
  const dir = mkdtempSync(join(tmpdir(), "skein-log-"));
  const path = join(dir, "c-json.log");
  const log = new ContainerLog(path, { Type: type, Config: config }, nullLogger);
  return { log, path, config, [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
}

async function read(log: ContainerLog, options: Partial<LogOptions> = {}, running = false): Promise<string[]> {
  const out: string[] = [];
  const all = { stdout: true, stderr: true, follow: false, signal: new AbortController().signal, ...options };
  for await (const some of log.readSome(all, running)) out.push(...some.map(({ line }) => line.toString()));
  return out;
}

test("lines are split per stream, regardless of chunk boundaries", () => {
  const cutter = new LineCutter();
  assert.deepEqual(cutter.push(chunk("ab")), []);
  assert.deepEqual(
    cutter.push(chunk("x\ny", "stderr")).map((l) => [l.stream, l.data.toString()]),
    [["stderr", "x"]],
  );
  assert.deepEqual(
    cutter.push(chunk("c\n\nd")).map((l) => l.data.toString()),
    ["abc", ""],
  );
  assert.deepEqual(
    cutter.end().map((l) => [l.stream, l.data.toString()]),
    [
      ["stdout", "d"],
      ["stderr", "y"],
    ],
  );
});

test("a line longer than 16 KiB is split into partial entries; one of exactly 16 KiB is not", () => {
  const cutter = new LineCutter();
  const long = cutter.push(chunk(`${"a".repeat(MAX_LINE + 1)}\n`));
  assert.deepEqual(
    long.map((l) => [l.data.length, l.partial]),
    [
      [MAX_LINE, true],
      [1, false],
    ],
  );
  const exact = cutter.push(chunk(`${"b".repeat(MAX_LINE)}\n`));
  assert.deepEqual(
    exact.map((l) => [l.data.length, l.partial]),
    [[MAX_LINE, false]],
  );
});

test("the file is Docker's json-file format, times grow", () => {
  using it = withLog();
  it.log.write(chunk('a <b> & "c"\n'));
  it.log.write(chunk("err", "stderr"));
  it.log.end();
  const lines = readFileSync(it.path, "utf8").trimEnd().split("\n");
  assert.equal(
    lines[0],
    '{"log":"a \\u003cb\\u003e \\u0026 \\"c\\"\\n","stream":"stdout","time":"2023-11-14T22:13:20Z"}',
  );
  assert.equal(lines[1], '{"log":"err\\n","stream":"stderr","time":"2023-11-14T22:13:20.000000001Z"}');
});

test("tail, since and until choose lines; tail works across blocks and rotated files", async () => {
  using it = withLog({ "max-size": "2k", "max-file": "3" });
  for (let i = 0; i < 80; i++) {
    it.log.write(chunk(`line ${i}\n`, "stdout", AT + i * 1000));
  }
  assert.ok(existsSync(`${it.path}.2`));
  assert.equal(existsSync(`${it.path}.3`), false);
  assert.deepEqual(await read(it.log, { tail: 2 }), ["line 78\n", "line 79\n"]);
  assert.equal((await read(it.log, { tail: 40 })).length, 40);
  assert.deepEqual(await read(it.log, { tail: 0 }), []);
  assert.deepEqual(await read(it.log, { since: AT + 78_000 }), ["line 78\n", "line 79\n"]);
  const all = await read(it.log);
  assert.equal(all.at(-1), "line 79\n");
  assert.deepEqual((await read(it.log, { until: AT + 77_000 })).at(-1), "line 77\n");
});

test("files respect their size limit even for a large write", () => {
  using it = withLog({ "max-size": "10k", "max-file": "3" });
  const line = `${"x".repeat(99)}\n`;
  it.log.write(chunk(line.repeat(2000)));
  it.log.end();
  const sizes = ["", ".1", ".2"].map((age) => statSync(it.path + age).size);
  assert.ok(sizes.slice(1).every((size) => size >= 10_240) && Math.max(...sizes) < 10_240 + 200, String(sizes));
});

test("a follower sees every line once and ends with the process", async () => {
  using it = withLog();
  it.log.write(chunk("one\n"));
  const reading = read(it.log, { follow: true }, true);
  it.log.write(chunk("two\n"));
  await new Promise((resolve) => setImmediate(resolve));
  it.log.write(chunk("three\n"));
  it.log.end();
  assert.deepEqual(await reading, ["one\n", "two\n", "three\n"]);
});

test("a line truncated by a crash does not corrupt the next", async () => {
  using it = withLog();
  it.log.write(chunk("one\n"));
  it.log.end();
  appendFileSync(it.path, '{"log":"tw');
  it.log.write(chunk("three\n"));
  it.log.end();
  assert.deepEqual(await read(it.log), ["one\n", "three\n"]);
});

test("the none driver stores nothing and rejects reads", () => {
  using it = withLog({}, "none");
  it.log.write(chunk("x\n"));
  it.log.end();
  assert.equal(existsSync(it.path), false);
  assert.throws(
    () => it.log.readSome({ stdout: true, stderr: true, follow: false, signal: new AbortController().signal }, false),
    /does not support reading/,
  );
});

test("rotated files are compressed and can be read in full, by tail, and during compression", async () => {
  using it = withLog({ "max-size": "1k", "max-file": "4", compress: "true" });
  const line = (n: number) => `line ${n} ${"x".repeat(80)}\n`;
  const say = (n: number) => {
    it.log.write(chunk(line(n), "stdout", AT + n));
  };
  let said = 0;
  for (; said < 12; said++) say(said);
  // The first file is being compressed now; it may be read meanwhile.
  assert.deepEqual(
    await read(it.log),
    Array.from({ length: 12 }, (_, n) => line(n)),
  );
  await it.log.settled();
  assert.ok(existsSync(`${it.path}.1.gz`) && !existsSync(`${it.path}.1`));
  // Write faster than compression: files rotate again meanwhile, and the oldest are deleted.
  for (; said < 60; said++) say(said);
  const racing = read(it.log);
  await it.log.settled();
  const all = await read(it.log);
  assert.deepEqual(await racing, all);
  const first = Number(/^line (\d+)/.exec(all[0] ?? "")?.[1]);
  assert.ok(first > 12 && first < 60 - 15, `three older files are kept: from line ${first}`);
  assert.deepEqual(
    all,
    Array.from({ length: 60 - first }, (_, n) => line(first + n)),
  );
  assert.deepEqual(readdirSync(dirname(it.path)).sort(), [
    "c-json.log",
    "c-json.log.1.gz",
    "c-json.log.2.gz",
    "c-json.log.3.gz",
  ]);
  for (const tail of [0, 1, 5, 12, 25, 1000])
    assert.deepEqual(await read(it.log, { tail }), tail ? all.slice(-tail) : []);
  // Simulate a crash that left a partial archive and an uncompressed file.
  writeFileSync(`${it.path}.gz.tmp`, "half");
  writeFileSync(`${it.path}.2`, gunzipSync(readFileSync(`${it.path}.2.gz`)));
  const again = new ContainerLog(it.path, { Type: "json-file", Config: it.config }, nullLogger);
  assert.deepEqual(await read(again), all, "nothing twice");
  for (; said < 75; said++) {
    again.write(chunk(line(said), "stdout", AT + said));
  }
  await again.settled();
  assert.ok(!existsSync(`${it.path}.gz.tmp`));
  assert.equal((await read(again)).at(-1), line(74));
  truncateSync(`${it.path}.3.gz`, 40);
  assert.equal((await read(again)).at(-1), line(74), "a damaged file does not hide the others");
});

test("compress requires rotation; the local driver compresses by default", () => {
  const config = (Type: string, Config: Record<string, string>) => rotationOf({ Type, Config });
  assert.equal(config("local", {}).compress, true);
  assert.equal(config("local", { compress: "false" }).compress, false);
  assert.equal(config("json-file", { "max-size": "1m", "max-file": "2" }).compress, false);
});

test("a long line is split at a character boundary", async () => {
  for (const piece of [5, 1000, 100_000]) {
    using it = withLog();
    const text = ["", "a", "ab", "abc"]
      .flatMap((head) => [..."é語😀"].map((one) => `${head}${one.repeat(9000)}\n`))
      .join("");
    const data = Buffer.from(text);
    for (let at = 0; at < data.length; at += piece)
      it.log.write({ stream: "stdout", data: data.subarray(at, at + piece), at: AT });
    assert.ok((await read(it.log)).join("") === text, `in pieces of ${piece}`);
  }
});

test("non-blocking mode drops nothing while its queue is empty, however small its buffer", async () => {
  using it = withLog({ mode: "non-blocking", "max-buffer-size": "4k" });
  const buffer = new LogWriteBuffer(it.log, new Backpressure(new FakeProcess().io));
  buffer.take(chunk("line\n".repeat(1000)));
  await buffer.written;
  assert.equal((await read(it.log)).length, 1000);
});

test("a flood is written as it is read; in non-blocking mode it is queued in order, and dropped beyond the buffer", async (t) => {
  const pause = t.mock.fn();
  const flood = async (config: Record<string, string>) => {
    using it = withLog(config);
    const buffer = new LogWriteBuffer(it.log, new Backpressure({ ...new FakeProcess().io, pause }));
    for (const text of ["a\n".repeat(5000), "b\n", "c\n".repeat(5000)]) buffer.take(chunk(text));
    const isWritten = existsSync(it.path);
    await buffer.written;
    return [isWritten, (await read(it.log)).join("").replace(/(.\n)\1{4999}/g, "many $1")];
  };
  assert.deepEqual(await flood({}), [true, "many a\nb\nmany c\n"]);
  assert.deepEqual(await flood({ mode: "non-blocking", "max-buffer-size": "16k" }), [false, "many a\nb\n"]);
  assert.equal(pause.mock.callCount(), 0);
});
