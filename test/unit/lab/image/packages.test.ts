// @isolated
import assert from "node:assert/strict";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { librariesIn, unpackPackages } from "../../../../src/lab/image/packages.ts";

test("libraries in LD_PRELOAD are not listed as a program's dependencies", async (t) => {
  const { LD_PRELOAD } = process.env;
  t.after(() => {
    if (LD_PRELOAD === undefined) delete process.env.LD_PRELOAD;
    else process.env.LD_PRELOAD = LD_PRELOAD;
  });
  process.env.LD_PRELOAD = "libm.so.6";
  const found = (await librariesIn("/", "bin/true")).join(" ");
  assert.match(found, /libc\.so/);
  assert.doesNotMatch(found, /libm\.so/);
});

test("packages that several callers need at once are downloaded once", async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-packages-"));
  const calls = join(dir.path, "calls");
  writeFileSync(join(dir.path, "apt-get"), `#!/bin/sh\necho download >>${calls}\n`, { mode: 0o755 });
  const { PATH } = process.env;
  t.after(() => Object.assign(process.env, { PATH }));
  process.env.PATH = `${dir.path}:${PATH}`;
  const cache = join(dir.path, "cache");
  const roots = await Promise.all([1, 2, 3].map(() => unpackPackages(cache, ["postgresql"])));
  assert.deepEqual([...new Set(roots)], [join(cache, "root")]);
  assert.equal(readFileSync(calls, "utf8"), "download\n");
});
