/** Every reader leaves documents of a later format untouched, and docs/internals/protocols.md lists each format's version. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { formats, parseDocument } from "../../../../src/base/storage/storage-versions.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { encodeVolume, readVolume } from "../../../../src/engine/store/volume-record.ts";
import { VolumeStore } from "../../../../src/engine/store/volumes.ts";
import { NetworkStore } from "../../../../src/network/store.ts";
import { readState } from "../../../../src/swarm/node/state-file.ts";

const later = /format \d of a later version, and this one knows \d/;

test("a document without a format is version 1; a later format is rejected by name", () => {
  assert.deepEqual(parseDocument("container", '{"a":1}'), { a: 1 });
  assert.deepEqual(parseDocument("container", '{"format":1}'), { format: 1 });
  assert.throws(() => parseDocument("container", '{"format":2}'), later);
  assert.throws(() => parseDocument("container", '{"format":"new"}'), /format "new"/);
});

test("volumes, networks and a membership of a later format are left unchanged", () => {
  const dir = mkdtempSync(join(tmpdir(), "skein-formats-"));
  const put = (path: string) => {
    mkdirSync(join(dir, path, ".."), { recursive: true });
    writeFileSync(join(dir, path), '{"format":3,"name":"x"}');
  };
  try {
    for (const path of ["volumes/x/volume.json", "volumes/x/_data/file", "networks/x.json", "state.json"]) put(path);
    assert.match(readVolume(join(dir, "volumes/x"), "x")?.unread ?? "", later);
    const store = new NetworkStore(dir, nullLogger);
    assert.deepEqual(store.networks(), []);
    assert.match(store.unread()[0]?.reason ?? "", later);
    assert.throws(() => readState(dir), later);
    for (const path of ["volumes/x/volume.json", "networks/x.json", "state.json"]) {
      assert.equal(readFileSync(join(dir, path), "utf8"), '{"format":3,"name":"x"}');
    }
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test("a volume's record has format 2 only while it has a plugin or a seal", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-formats-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const open = () => new VolumeStore(dir, systemClock, nullLogger, () => []);
  const text = () => readFileSync(join(dir, "data/volume.json"), "utf8");
  const store = open();
  const { created } = store.create({ name: "data", labels: { a: "b" } }).volume;
  await store.durable("data");
  const plain = `{"name":"data","created":"${created}","labels":{"a":"b"},"options":{},"anonymous":false}`;
  assert.equal(text(), plain);
  const sealed = { transfer: "t1", movedTo: "node-2" };
  const plugin = { driver: "rclone", mountId: "id", mountPath: "/mnt/data" };
  for (const change of [{ sealed }, { plugin }]) {
    const updated = await store.update("data", change);
    assert.deepEqual(JSON.parse(text()), { format: 2, ...JSON.parse(plain), ...change });
    assert.equal(encodeVolume(open().get("data")), encodeVolume(updated));
    await store.update("data", { sealed: undefined, plugin: undefined });
    assert.equal(text(), plain);
  }
  await Promise.all([store.update("data", { sealed }), store.update("data", { plugin })]);
  assert.deepEqual(JSON.parse(text()), { format: 2, ...JSON.parse(plain), plugin, sealed });
});

test("a failed rewrite leaves a volume with its old record", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-formats-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const store = new VolumeStore(dir, systemClock, nullLogger, () => []);
  const { volume } = store.create({ name: "data" });
  await store.durable("data");
  rmSync(join(dir, "data/volume.json"));
  mkdirSync(join(dir, "data/volume.json"));
  await assert.rejects(store.update("data", { sealed: { transfer: "t1", movedTo: undefined } }), /EISDIR/);
  assert.deepEqual(store.get("data"), volume);
  await store.durable("data");
});

test("docs/internals/protocols.md lists the version of each format", () => {
  const page = readFileSync(new URL("../../../../docs/internals/protocols.md", import.meta.url), "utf8");
  const documented = [...page.matchAll(/JSON, `([a-z ]+)` (\d+)/g)].map(([, kind = "", number]) => [
    kind,
    Number(number),
  ]);
  assert.deepEqual(Object.fromEntries(documented), formats);
});
