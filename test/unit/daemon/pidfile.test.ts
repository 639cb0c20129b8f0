import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { takePidfile } from "../../../src/daemon/pidfile.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-pidfile-"));
after(() => rmSync(dir, { recursive: true }));

test("the file contains only the pid, and excludes a second daemon", () => {
  const path = join(dir, "run/skeind.pid");
  {
    using _ = takePidfile(path);
    assert.equal(readFileSync(path, "utf8"), `${process.pid} \n`);
    assert.throws(() => takePidfile(path), new RegExp(`another skeind \\(pid ${process.pid}\\) is running`));
  }
  assert.equal(existsSync(path), false);
});

test("a stale file is taken over", () => {
  const path = join(dir, "old.pid");
  for (const left of ["4194304\n", `${process.pid} 1\n`, ""]) {
    writeFileSync(path, left);
    takePidfile(path)[Symbol.dispose]();
  }
});
