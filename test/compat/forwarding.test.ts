/** What an upgraded host has stored about the rule that ends its FORWARD chain. */
import assert from "node:assert/strict";
import { copyFileSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { NetworkStore } from "../../src/network/store.ts";

test("a host on which the final reject applies to containers keeps that", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "forwarding-"));
  copyFileSync(new URL("fixtures/forwarding-1.json", import.meta.url), join(dir.path, "forwarding.json"));
  assert.deepEqual(new NetworkStore(dir.path, nullLogger).forwarding(), { isDenialPolicy: false });
});
