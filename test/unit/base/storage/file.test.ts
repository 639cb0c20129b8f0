import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { PendingFile, replaceFile, writeFileAtomic, writeFileAtomicNoSync } from "../../../../src/base/storage/file.ts";

const scratch = () => mkdtempDisposableSync(join(tmpdir(), "skein-file-"));

for (const write of [replaceFile, writeFileAtomicNoSync, writeFileAtomic]) {
  test(`${write.name} replaces content and mode, and leaves no temporary file even if it fails`, () => {
    using dir = scratch();
    const path = join(dir.path, "file");
    write(path, "old");
    assert.equal(statSync(path).mode & 0o777, 0o600);
    write(path, Buffer.from("new"), 0o700);
    assert.equal(readFileSync(path, "utf8"), "new");
    assert.equal(statSync(path).mode & 0o777, 0o700);
    mkdirSync(join(dir.path, "directory"));
    assert.throws(() => write(join(dir.path, "directory"), "text"), { code: "EISDIR" });
    assert.deepEqual(readdirSync(dir.path).sort(), ["directory", "file"]);
  });
}

test("only replaceFile requires the directory to exist", () => {
  using dir = scratch();
  assert.throws(() => replaceFile(join(dir.path, "a/file"), ""), { code: "ENOENT" });
  writeFileAtomicNoSync(join(dir.path, "b/file"), "");
  writeFileAtomic(join(dir.path, "c/file"), "");
  assert.deepEqual(readdirSync(dir.path).sort(), ["b", "c"]);
});

test("a pending file that is not committed leaves the old content", () => {
  using dir = scratch();
  const path = join(dir.path, "file");
  replaceFile(path, "old");
  {
    using pending = new PendingFile(path);
    writeFileSync(pending.fd, "new");
  }
  assert.equal(readFileSync(path, "utf8"), "old");
  assert.deepEqual(readdirSync(dir.path), ["file"]);
});
