import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { StepRecords } from "../../../../src/builder/cache/records.ts";
import type { Layers } from "../../../../src/runtime/types.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-records-"));
after(() => rmSync(dir, { recursive: true }));

const id = "a".repeat(64);

test("a step's record and usage survive a restart, and its layers are checked once", async () => {
  let asked = 0;
  const kept = new Set<string>();
  const layers = {
    kept: async () => [...kept],
    keep: async (key: string) => void kept.add(key),
    has: async () => ++asked > 0,
  } as unknown as Layers;
  const open = async () => {
    const records = new StepRecords(dir, layers, nullLogger);
    await records.load();
    return records;
  };
  const first = await open();
  await first.add(
    [id, "other"],
    { chain: "sha256:1", layer: undefined, size: 5 },
    {
      parent: "",
      description: "RUN x",
      createdAt: 1,
    },
  );
  const record = first.find("other");
  assert.ok(record);
  assert.deepEqual([await first.isWhole(record), await first.isWhole(record), asked], [true, true, 1]);
  first.used([record], 7);
  first.saveUse();
  const again = (await open()).find("other");
  assert.deepEqual([again?.id, again?.lastUsedAt, again?.usageCount], [id, 7, 1]);
});

/** Creates a store whose layers are released slowly, as real ones are. */
function slowly(name: string) {
  const kept = new Set<string>();
  const layers = {
    keep: async (key: string) => void kept.add(key),
    release: async (key: string) => {
      await new Promise(setImmediate);
      kept.delete(key);
    },
  } as unknown as Layers;
  const records = new StepRecords(join(dir, name), layers, nullLogger);
  const add = async () => {
    await records.add(
      [id],
      { chain: "sha256:1", layer: undefined, size: 5 },
      { parent: "", description: "", createdAt: 1 },
    );
    const record = records.find(id);
    assert.ok(record);
    return record;
  };
  return { kept, records, add };
}

test("a step that is rebuilt while its old record is being pruned retains its layers", async () => {
  const { kept, records, add } = slowly("rebuilt");
  const former = await add();
  const [, fresh] = await Promise.all([records.prune(id), add()]);
  assert.deepEqual([...kept], [id]);
  await records.remove(former);
  assert.deepEqual([records.find(id) === fresh, [...kept]], [true, [id]], "pruning the old record does not remove it");
});

test("a record stays if a build starts using it after a prune selected it", async () => {
  const { kept, records, add } = slowly("used");
  const release = records.hold(new Set([await add()]));
  assert.deepEqual([await records.prune(id), kept.size], [false, 1]);
  release();
  assert.deepEqual([await records.prune(id), kept.size, records.find(id)], [true, 0, undefined]);
});
