/** Following a log slowly, or reading the end of a long one, costs no more than the data sent. */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { ContainerLog } from "../../../../src/engine/logs/log.ts";
import type { LogEntry, LogOptions } from "../../../../src/engine/types.ts";
import { hold } from "../../../support/wait.ts";

const AT = 1_700_000_000_000;
const MIB = 2 ** 20;
const bytesRead = () => Number(/rchar: (\d+)/.exec(readFileSync("/proc/self/io", "utf8"))?.[1]);

function withLog(config: Record<string, string> = {}) {
  const dir = mkdtempSync(join(tmpdir(), "skein-follow-"));
  const path = join(dir, "c-json.log");
  const log = new ContainerLog(path, { Type: "json-file", Config: config }, nullLogger);
  const say = (text: string, at = AT) => log.write({ stream: "stdout", data: Buffer.from(text), at });
  const read = (options: Partial<LogOptions>, running = true) => {
    const all = { stdout: true, stderr: true, follow: true, signal: new AbortController().signal, ...options };
    return each(log.readSome(all, running));
  };
  return { log, path, say, read, [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
}

async function rest(entries: AsyncIterator<LogEntry>): Promise<string[]> {
  const out: string[] = [];
  for (let next = await entries.next(); !next.done; next = await entries.next()) out.push(next.value.line.toString());
  return out;
}

test("a stalled follower buffers nothing and resumes at its file position", async () => {
  using it = withLog();
  it.say("first\n");
  const slow = it.read({});
  assert.equal((await slow.next()).value?.line.toString(), "first\n");
  const line = `${"x".repeat(1000)}\n`;
  const before = bytesRead();
  for (let mib = 0; mib < 40; mib++) {
    for (let said = 0; said < MIB; said += line.length) it.say(line);
    await new Promise(setImmediate);
  }
  const stalled = bytesRead();
  assert.ok(stalled - before < 10 * MIB, "it does not read ahead");
  it.log.end();
  const all = await rest(slow);
  assert.ok(bytesRead() - stalled > 30 * MIB, "the lines come from the file, not from a queue");
  assert.equal(all.length, 40 * Math.ceil(MIB / line.length));
  assert.ok(all.every((one) => one === line));
});

test("a slow follower finishes the file that was rotated away, and ends where its run ended", async () => {
  for (const files of ["1", "3"]) {
    using it = withLog({ "max-size": "1k", "max-file": files });
    const slow = it.read({});
    const pulled = slow.next();
    const say = (from: number, to: number) => {
      for (let n = from; n < to; n++) {
        it.say(`line ${n}\n`);
      }
    };
    say(0, 1);
    assert.equal((await pulled).value?.line.toString(), "line 0\n");
    say(1, 25);
    it.log.end();
    // A new run; the followed one has ended.
    say(25, 27);
    assert.deepEqual(
      await rest(slow),
      Array.from({ length: 24 }, (_, n) => `line ${n + 1}\n`),
      `${files} files`,
    );
  }
});

test("following an idle process ends when it exits or the client disconnects", async () => {
  using it = withLog();
  const leaving = new AbortController();
  const [stays, leaves] = [it.read({}), it.read({ signal: leaving.signal })];
  const [end, left] = [stays.next(), leaves.next()];
  await hold("the process is idle", 10);
  leaving.abort();
  assert.equal((await left).done, true);
  it.log.end();
  assert.equal((await end).done, true);
  assert.equal((await it.read({}, false).next()).done, true, "nothing runs");
});

test("since seeks instead of reading the whole file", async () => {
  using it = withLog({ "max-size": "8m", "max-file": "3" });
  const count = 100_000;
  for (let n = 0; n < count; n++) it.say(`line ${n} ${"x".repeat(n % 150)}\n`, AT + n);
  it.log.end();
  for (const from of [count - 5, count - 1, count, 23_456, 70_001, 0]) {
    const before = bytesRead();
    const entries = it.read({ since: AT + from, follow: false });
    const next = await entries.next();
    assert.equal(next.value?.line.toString().split(" ")[1], from < count ? String(from) : undefined);
    assert.ok(bytesRead() - before < 2 * MIB, `${bytesRead() - before} bytes were read for ${from}`);
    await entries.return?.();
  }
});

async function* each<T>(batches: AsyncIterable<readonly T[]>): AsyncIterator<T> {
  for await (const some of batches) yield* some;
}
