/** Durable file writes that do not block the event loop. */
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { DurableFiles } from "../../../../src/base/storage/durable-files.ts";
import { removeTree } from "../../../../src/base/storage/remove-tree.ts";
import { SlowDisk } from "../../../support/disks.ts";

function place(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "skein-durable-"));
  t.after(() => removeTree(dir));
  const path = join(dir, "record");
  writeFileSync(path, "old");
  return { dir, path, files: new DurableFiles(), read: () => readFileSync(path, "utf8") };
}

test("a file is renamed only after fsync, and queued writes are coalesced", async (t) => {
  const { dir, path, files, read } = place(t);
  using disk = new SlowDisk();
  const writes = [files.write(path, "first")];
  assert.equal(await disk.isOver(Promise.race([...writes, files.written(path), files.allWritten()])), false);
  for (let n = 1; n <= 100; n++) writes.push(files.write(path, `later ${n}`));
  assert.equal(read(), "old");
  assert.equal(await disk.flush(), 4, "file and directory, twice");
  await Promise.all(writes);
  assert.equal(read(), "later 100");
  assert.deepEqual(readdirSync(dir), ["record"]);
});

test("a failed fsync leaves the old file, and the next write works", async (t) => {
  const { dir, path, files, read } = place(t);
  using disk = new SlowDisk();
  const refused = assert.rejects(files.write(path, "new"), /no space/);
  await disk.flush(new Error("no space"));
  await refused;
  assert.deepEqual([read(), readdirSync(dir)], ["old", ["record"]]);
  await Promise.all([files.write(path, "newer"), disk.flush()]);
  assert.equal(read(), "newer");
});

test("pending writes do not recreate a removed file", async (t) => {
  for (const what of ["file", "directory"]) {
    const { dir, files } = place(t);
    const path = join(dir, "below/record");
    using disk = new SlowDisk();
    const begun = files.write(path, "begun");
    await disk.isOver(begun);
    const waits = files.write(path, "waits");
    files.cancel(path);
    removeTree(what === "file" ? path : join(dir, "below"));
    await Promise.all([begun, waits, disk.flush()]);
    assert.deepEqual(readdirSync(dir, { recursive: true }).sort(), what === "file" ? ["below", "record"] : ["record"]);
  }
});
