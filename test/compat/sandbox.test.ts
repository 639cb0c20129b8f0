/** The stored sandbox of a stateful task that has ::1. */
import assert from "node:assert/strict";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { NetworkStore } from "../../src/network/store.ts";

test("a stored sandbox keeps its task's generation and its loopback address", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "sandbox-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const store = new NetworkStore(dir, nullLogger);
  copyFileSync(new URL("fixtures/sandbox-with-generation.json", import.meta.url), store.sandboxFile("task"));
  const [sandbox] = store.sandboxes();
  assert.equal(sandbox?.keepsLoopback6, true);
  assert.equal(sandbox.endpoints[0]?.service?.generation?.isFinal, true);
});
