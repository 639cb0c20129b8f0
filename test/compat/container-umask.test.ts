/** The stored record of a container with a umask. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { parseDocument } from "../../src/base/storage/storage-versions.ts";
import { containerRecord } from "../../src/engine/store/container-record.ts";

test("a stored container keeps its umask", () => {
  const text = readFileSync(new URL("fixtures/container-with-umask.json", import.meta.url), "utf8");
  assert.equal(containerRecord(parseDocument("container", text), "").hostConfig.Umask, 0o077);
});
