/** The rows on disk: sums over any period, expiry, a wrong clock, a damaged file and a full disk. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { cellOf, type StatsRows } from "../../../../src/diagnostics/stats/cells.ts";
import { StatsStore } from "../../../../src/diagnostics/stats/store.ts";
import { withoutLabPrivileges } from "../../../support/privileges.ts";

const START = 30_000_000;
const WEEK = 10_080;

const rowsOf = (memory: number, ...names: string[]): StatsRows =>
  new Map(names.map((name) => [name, { stack: "", cell: { ...cellOf(() => 0), requests: 1, memory } }]));
const requestsIn = (store: StatsStore, from: number, to: number) => store.read(from, to, "").get("web")?.cell.requests;

function directory(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), "skein-stats-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return dir;
}

test("any period has the sums and peaks of its minutes, also after a restart", (t) => {
  const dir = directory(t);
  {
    using first = new StatsStore(dir, nullLogger);
    for (let minute = 0; minute < 200; minute++) first.add(START + minute, rowsOf(minute, "web", "shop_db", "shopper"));
  }
  using store = new StatsStore(dir, nullLogger);
  for (const from of [0, 1, 59, 60, 61]) {
    for (const to of [62, 119, 120, 121, 180, 200]) {
      const { cell } = store.read(START + from, START + to, "").get("web") ?? assert.fail();
      assert.deepEqual([cell.requests, cell.memory], [to - from, to - 1]);
    }
  }
  assert.deepEqual([...store.read(START, START + 1, "shop").keys()], ["shop_db"]);
});

test("rows expire after seven days, and a clock that is briefly wrong erases none that is shown", (t) => {
  using store = new StatsStore(directory(t), nullLogger);
  const end = START + WEEK + 300;
  for (let minute = START; minute < end; minute++) store.add(minute, rowsOf(1, "web"));
  assert.equal(requestsIn(store, START, START + 180), undefined);
  assert.equal(requestsIn(store, START + 1, START + 59), undefined);
  for (const jump of [-60 * WEEK, 60 * WEEK]) store.add(end + jump + 1, rowsOf(1, "web"));
  assert.equal(requestsIn(store, end - WEEK, end), WEEK);
});

test("a damaged file is replaced", (t) => {
  for (const damage of [
    (file: Buffer) => file.fill(7),
    (file: Buffer) => file.fill(7, 4096),
    (file: Buffer) => file.subarray(0, 5000),
  ]) {
    const dir = directory(t);
    using store = new StatsStore(dir, nullLogger);
    store.add(START, rowsOf(1, "web"));
    store[Symbol.dispose]();
    writeFileSync(join(dir, "stats.db"), damage(readFileSync(join(dir, "stats.db"))));
    assert.equal(requestsIn(store, START, START + 2), undefined);
    assert.match(store.problem ?? "", /^it failed to read its rows: /);
    store.add(START + 1, rowsOf(1, "web"));
    assert.deepEqual([requestsIn(store, START, START + 2), store.problem], [1, undefined]);
  }
});

test("a full disk loses only the rows of its time", { skip: withoutLabPrivileges }, (t) => {
  const dir = directory(t);
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=256k", "tmpfs", dir]);
  using held = new DisposableStack();
  held.defer(() => execFileSync("umount", [dir]));
  const store = held.use(new StatsStore(dir, nullLogger));
  store.add(START, rowsOf(1, "web"));
  assert.throws(() => writeFileSync(join(dir, "filler"), Buffer.alloc(1 << 20)), { code: "ENOSPC" });
  for (const minute of [1, 2]) store.add(START + minute, rowsOf(1, "web"));
  assert.match(store.problem ?? "", /^it failed to store its rows: .*full/);
  assert.equal(requestsIn(store, START, START + 1), 1);
  rmSync(join(dir, "filler"));
  store.add(START + 3, rowsOf(1, "web"));
  assert.deepEqual([requestsIn(store, START, START + 1), requestsIn(store, START + 3, START + 4)], [1, 1]);
  assert.equal(store.problem, undefined);
});
