import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { resolveInRoot } from "../../../src/engine/containers/files/copyup.ts";

test("symlinks cannot escape a root file system", () => {
  const root = mkdtempSync(join(tmpdir(), "skein-root-"));
  try {
    mkdirSync(join(root, "real"));
    symlinkSync("/real", join(root, "abs"));
    symlinkSync("../../../../etc", join(root, "up"));
    symlinkSync("loop", join(root, "loop"));
    assert.equal(resolveInRoot(root, "/abs/x"), join(root, "real/x"));
    assert.equal(resolveInRoot(root, "/up/passwd"), join(root, "etc/passwd"));
    assert.equal(resolveInRoot(root, "/../../etc"), join(root, "etc"));
    assert.equal(resolveInRoot(root, "/abs", { followLast: false }), join(root, "abs"));
    assert.throws(() => resolveInRoot(root, "/loop"), /too many levels of symbolic links/);
  } finally {
    rmSync(root, { recursive: true });
  }
});
