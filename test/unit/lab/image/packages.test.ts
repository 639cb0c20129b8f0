import assert from "node:assert/strict";
import { test } from "node:test";
import { librariesIn } from "../../../../src/lab/image/packages.ts";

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
