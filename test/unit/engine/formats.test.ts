/** Every reader leaves documents of a later format untouched, and docs/protocols.md lists each format's version. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { formats, parseDocument } from "../../../src/base/storage/storage-versions.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { readVolume } from "../../../src/engine/store/volume-record.ts";
import { NetworkStore } from "../../../src/network/store.ts";
import { readState } from "../../../src/swarm/node/state-file.ts";

const later = /format 2 of a later version, and this one knows 1/;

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
    writeFileSync(join(dir, path), '{"format":2,"name":"x"}');
  };
  try {
    for (const path of ["volumes/x/volume.json", "volumes/x/_data/file", "networks/x.json", "state.json"]) put(path);
    assert.match(readVolume(join(dir, "volumes/x"), "x")?.unread ?? "", later);
    const store = new NetworkStore(dir, nullLogger);
    assert.deepEqual(store.networks(), []);
    assert.match(store.unread()[0]?.reason ?? "", later);
    assert.throws(() => readState(dir), later);
    for (const path of ["volumes/x/volume.json", "networks/x.json", "state.json"]) {
      assert.equal(readFileSync(join(dir, path), "utf8"), '{"format":2,"name":"x"}');
    }
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test("docs/protocols.md lists the version of each format", () => {
  const page = readFileSync(new URL("../../../docs/protocols.md", import.meta.url), "utf8");
  const documented = [...page.matchAll(/JSON, `([a-z ]+)` (\d+)/g)].map(([, kind = "", number]) => [
    kind,
    Number(number),
  ]);
  assert.deepEqual(Object.fromEntries(documented), formats);
});
