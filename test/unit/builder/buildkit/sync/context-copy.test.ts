/** The mirror of a client's directory: multi-chunk files and interrupted transfers. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { ContextCopy } from "../../../../../src/builder/buildkit/sync/context-copy.ts";
import type { FileStat } from "../../../../../src/builder/buildkit/sync/transfer.ts";
import { type Raw, rawOf } from "../../../../../src/runtime/paths/byte-paths.ts";

const file = (path: string, size: number): FileStat => ({
  path: path as Raw,
  kind: "file",
  mode: 0o644,
  size,
  modified: 1_000_000_000n,
  link: "",
  device: { major: 0, minor: 0 },
  attributes: {},
});

function scratch(): Disposable & { readonly dir: string } {
  const dir = mkdtempSync(join(tmpdir(), "skein-mirror-"));
  return { dir, [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
}

test("interleaved files of all sizes arrive intact, even if the sender reuses its buffers", async () => {
  using made = scratch();
  const mirror = new ContextCopy(made.dir, () => {});
  const contents = [0, 1, 70_000, 2 ** 20, 2 ** 20 + 1, 3_500_000].map((size, id) => {
    const bytes = Buffer.alloc(size);
    for (let at = 0; at < size; at++) bytes[at] = (at * 31 + id) % 251;
    return bytes;
  });
  for (const [id, { length }] of contents.entries()) assert.ok(mirror.onStat(file(`${id}`, length), id));
  const lent = Buffer.alloc(1_500_000);
  const rest = contents.map((bytes, id) => ({ id, bytes }));
  for (let turn = 0; rest.some(({ bytes }) => bytes.length > 0); turn++) {
    for (const one of rest) {
      const size = Math.min(one.bytes.length, turn === 1 ? lent.length : 32_768);
      one.bytes.copy(lent, 0, 0, size);
      one.bytes = one.bytes.subarray(size);
      if (size > 0) await mirror.data(one.id, lent.subarray(0, size));
      lent.fill(255);
    }
  }
  for (const { id } of rest) await mirror.end(id);
  mirror.finish();
  for (const [id, bytes] of contents.entries()) {
    assert.ok(readFileSync(join(mirror.files, `${id}`)).equals(bytes), `file ${id}`);
    assert.equal(mirror.digestOf(rawOf(`${id}`)), `sha256:${createHash("sha256").update(bytes).digest("hex")}`);
  }
});

for (const [what, end] of [
  ["a client that leaves", (mirror: ContextCopy) => mirror.abandon()],
  ["a daemon that is killed", async () => {}],
] as const) {
  test(`${what} in the middle of a file does not break the next transfer`, async () => {
    using made = scratch();
    const large = Buffer.alloc(5_000_000, "x");
    const first = new ContextCopy(made.dir, () => {});
    first.onStat(file("large", large.length), 0);
    await first.data(0, large);
    await end(first);
    const next = new ContextCopy(made.dir, () => {});
    next.onStat(file("large", large.length), 0);
    await next.data(0, large);
    await next.end(0);
    next.finish();
    assert.ok(readFileSync(join(next.files, "large")).equals(large));
  });
}

test("non-UTF-8 names are transferred, and removed when the client deletes them", () => {
  using made = scratch();
  const first = new ContextCopy(made.dir, () => {});
  first.onStat({ ...file("\xe9", 0), kind: "directory", mode: 0o755 }, 0);
  first.onStat({ ...file("\xff", 0), kind: "fifo" }, 1);
  first.finish();
  assert.deepEqual(readdirSync(first.files, "latin1").sort(), ["\xe9", "\xff"]);
  new ContextCopy(made.dir, () => {}).finish();
  assert.deepEqual(readdirSync(first.files), []);
});
