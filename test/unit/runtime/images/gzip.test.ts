import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { type GzipMethod, gzipped } from "../../../../src/runtime/images/gzip.ts";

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

const text = (lines: number) => Buffer.from(Array.from({ length: lines }, (_, line) => `${line}\n`).join(""));
const mixed = Buffer.concat([text(200_000), noise(3 * BLOCK), text(200_000), repeated(BLOCK)]);

test("incompressible blocks are stored between deflated ones, at hardly any cost in size", async () => {
  const [adaptive, deflated] = [await buffer(gzipped([mixed])), await buffer(gzipped([mixed], "deflate"))];
  assert.ok(execFileSync("gzip", ["-d"], { input: adaptive, maxBuffer: 16 * BLOCK }).equals(mixed));
  assert.ok(!adaptive.equals(deflated) && adaptive.length < 1.001 * deflated.length);
  assert.ok(adaptive.includes(mixed.subarray(3 * BLOCK, 3 * BLOCK + 0xffff)));
});

test("each method's output stays the same, because other nodes expect the digests of pushed layers", async () => {
  const digest = async (method: GzipMethod) =>
    createHash("sha256")
      .update(await buffer(gzipped([noise(2 * BLOCK)], method)))
      .digest("hex")
      .slice(0, 16);
  assert.deepEqual([await digest("deflate"), await digest("adaptive")], ["907984c4aa7ceb21", "1223909963b1f714"]);
});

test("a failing source does not produce a valid stream", async () => {
  function* broken() {
    yield noise(2 * BLOCK);
    throw new Error("the disk is gone");
  }
  await assert.rejects(buffer(gzipped(broken())), /the disk is gone/);
});
