import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Tree } from "../../../../src/runtime/paths/tree.ts";
import { openIfArchive } from "../../../../src/builder/run/archive.ts";
import { hold } from "../../../support/wait.ts";
import { rawOf } from "../../../../src/runtime/paths/byte-paths.ts";

const skip = spawnSync("xz", ["--version"]).status !== 0 && "xz is not installed";

test("an archive is complete even if xz exits before it is read", { skip }, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-archive-"));
  t.after(() => rmSync(dir, { recursive: true }));
  writeFileSync(join(dir, "file"), "content");
  execFileSync("tar", ["-cJf", "packed", "file"], { cwd: dir });
  const { node } = new Tree([dir], false).find(rawOf("packed"), true) ?? assert.fail();
  const archive = (await openIfArchive(node, new AbortController().signal)) ?? assert.fail();
  await hold("a late reader", 100);
  assert.match(await text(archive), /content/);
});
