import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { gzipped } from "../../../src/runtime/images/gzip.ts";

const BLOCK = 512 * 1024;
const noise = (outputLength: number) => createHash("shake128", { outputLength }).digest();
/** Compresses well only with back-references, including across blocks. */
const repeated = (size: number) => Buffer.alloc(size, noise(20_000));

test("GNU's gzip unpacks it, whatever the size", async () => {
  for (const size of [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 6 * BLOCK + 7]) {
    for (const plain of [noise(size), repeated(size)]) {
      const input = await buffer(gzipped([plain]));
      assert.ok(execFileSync("gzip", ["-d"], { input, maxBuffer: 8 * BLOCK }).equals(plain), `${size} bytes`);
    }
  }
});

test("the output is independent of input chunking, and barely larger than serial gzip's", async () => {
  const plain = repeated(5 * BLOCK);
  const whole = await buffer(gzipped([plain]));
  assert.ok(whole.equals(await buffer(gzipped([plain.subarray(0, 777), plain.subarray(777)]))));
  assert.ok(whole.length < 1.05 * gzipSync(plain, { level: 4 }).length, `${whole.length} bytes`);
});

test("a failing source does not produce a valid stream", async () => {
  function* broken() {
    yield noise(2 * BLOCK);
    throw new Error("the disk is gone");
  }
  await assert.rejects(buffer(gzipped(broken())), /the disk is gone/);
});
