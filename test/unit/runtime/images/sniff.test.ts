import assert from "node:assert/strict";
import { test } from "node:test";
import { compressionOf, sniff } from "../../../../src/runtime/images/sniff.ts";

test("compression is detected from the first bytes, however they are chunked", async () => {
  assert.equal(compressionOf(Buffer.from([0x28, 0xb5, 0x2f, 0xfd])), "zstd");
  async function* bits(): AsyncGenerator<Uint8Array> {
    for (const byte of [0x1f, 0x8b, 8, 0, 1, 2, 3, 4, 5]) yield Uint8Array.of(byte);
  }
  const { kind, stream } = await sniff(bits());
  assert.equal(kind, "gzip");
  assert.equal(Buffer.concat(await Array.fromAsync(stream)).length, 9);
});
