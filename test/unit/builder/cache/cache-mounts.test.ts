import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { CacheMounts } from "../../../../src/builder/cache/cache-mounts.ts";

test("no step gets a shared cache while the daemon still writes its source into it (CVE-2024-23651)", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "skein-caches-"));
  t.after(() => rmSync(root, { recursive: true }));
  const caches = new CacheMounts(root);
  const step = async (seed: string) => {
    await using undo = new AsyncDisposableStack();
    const path = await caches.take("id", { sharing: "shared" }, t.signal, undo, async (directory) => {
      await writeFile(join(directory, seed), "");
      if (seed === "partial") throw new Error("interrupted");
      await writeFile(join(directory, "last"), "");
    });
    return readdirSync(path).sort().join();
  };
  await assert.rejects(step("partial"), /interrupted/);
  assert.deepEqual(await Promise.all([step("first"), step("second")]), ["first,last", "first,last"]);
});
