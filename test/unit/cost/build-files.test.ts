/** A build's files and sources neither block the daemon nor fill its memory. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createHook } from "node:async_hooks";
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempDisposableSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { PacketSchema } from "#proto/docker/buildkit/fsutil_pb.js";
import { InputBudget } from "../../../src/base/budget.ts";
import { registryOf } from "../../../src/builder/base-image.ts";
import { receiveFiles } from "../../../src/builder/buildkit/sync/transfer.ts";
import { LayerFileWriter } from "../../../src/builder/files/layer-writer.ts";
import { Patterns } from "../../../src/builder/files/patterns.ts";
import { select, selectionLimits } from "../../../src/builder/files/select.ts";
import { openIfArchive } from "../../../src/builder/run/archive.ts";
import { recordStubs } from "../../../src/builder/run/mountpoint-stubs.ts";
import { Tree } from "../../../src/runtime/paths/tree.ts";
import { tarBlock } from "../../support/tar-blocks.ts";
import { rawOf } from "../../../src/runtime/paths/byte-paths.ts";

const scratch = () => mkdtempDisposableSync(join(tmpdir(), "skein-build-cost-"));

test("wildcards over looping links can be cancelled, and match a limited number of files", async () => {
  using context = scratch();
  for (const name of "ab") symlinkSync(".", join(context.path, name));
  const tree = new Tree([context.path], false);
  for (const parents of [false, true]) {
    const search = (last: string, limits: ReturnType<typeof selectionLimits>) =>
      select(tree, ["*/".repeat(30) + last], { parents, exclude: [] }, limits);
    await assert.rejects(search("missing", selectionLimits(AbortSignal.timeout(1))), { name: "TimeoutError" });
    await assert.rejects(search("*", { ...selectionLimits(), memory: new InputBudget(20_000, "full") }), /full/);
  }
});

test("the mount points of a step below a deep directory are handled between other work", async () => {
  using layer = scratch();
  const deep = "d/".repeat(1_500);
  mkdirSync(join(layer.path, deep), { recursive: true });
  const targets = Array.from({ length: 1_000 }, (_, index) => `/${deep}${index}`);
  const open = { key: "", parent: "", upper: layer.path, lower: [] };
  await assert.rejects(recordStubs(open, AbortSignal.timeout(1), targets), { name: "TimeoutError" });
  const cancel = new AbortController();
  const removeStubs = await recordStubs(open, cancel.signal, targets.slice(0, 2));
  setImmediate(() => cancel.abort());
  await assert.rejects(removeStubs(), { name: "AbortError" });
  execFileSync("rm", ["-rf", join(layer.path, "d")]);
});

test("the depth of a destination is limited", () => {
  using layer = scratch();
  const writer = new LayerFileWriter({ key: "", parent: "", upper: layer.path, lower: [] });
  writer.directory("/d".repeat(256), undefined);
  assert.throws(() => writer.directory("/d".repeat(257), undefined), /more than 256 directories deep/);
});

test("an escaped parent directory in a source selects nothing", async () => {
  using context = scratch();
  writeFileSync(join(context.path, "file"), "");
  const search = (source: string) => select(new Tree([context.path], false), [source], { parents: true, exclude: [] });
  await assert.rejects(search("\\.\\./file"), /not found/);
  assert.deepEqual(await search("\\.\\./*"), []);
});

test("a large file is copied whole, off the event loop", async ({ signal }) => {
  using context = scratch();
  using layer = scratch();
  const data = Buffer.alloc(5 << 20, "data");
  writeFileSync(join(context.path, "large"), data);
  const tree = new Tree([context.path], false);
  const selected = await select(tree, ["large"], { parents: false, exclude: [] });
  const writer = new LayerFileWriter({ key: "", parent: "", upper: layer.path, lower: [] }, { link: false });
  const resources = new Set<string>();
  const hook = createHook({ init: (_id, type) => void resources.add(type) }).enable();
  const options = { owner: undefined, mode: undefined, exclude: new Patterns([]), signal };
  await writer.put(tree, selected, "/", options).finally(() => hook.disable());
  assert.ok(resources.has("FSREQPROMISE"));
  assert.ok(readFileSync(join(layer.path, "large")).equals(data));
});

const skip = spawnSync("xz", ["--version"]).status !== 0 && "xz is not installed";

test("an xz archive cannot ask for gigabytes of memory", { skip }, async ({ signal }) => {
  using context = scratch();
  const archive = execFileSync("xz", ["-0", "-T1"], { input: tarBlock({ name: "file" }, "data") });
  // The block header has the dictionary's size, here 2 GiB, and ends with a checksum.
  archive[16] = 38;
  archive.writeUInt32LE(crc32(archive.subarray(12, 20)), 20);
  writeFileSync(join(context.path, "archive"), archive);
  const found = new Tree([context.path], false).find(rawOf("archive"), false);
  assert.ok(found);
  await assert.rejects(openIfArchive(found.node, signal), /Memory usage limit/);
});

test("the listing of a context is limited", async () => {
  const stat = { path: Buffer.from("name0000") };
  const packet = Buffer.from(toBinary(PacketSchema, create(PacketSchema, { stat, data: Buffer.alloc(16 << 20) })));
  async function* received() {
    for (let index = 1000; index < 1070; index++) {
      packet.write(`name${index}`, packet.indexOf("name"));
      yield [packet];
    }
  }
  await assert.rejects(
    receiveFiles({ received, cancel() {} } as never, { onStat: () => false } as never),
    /too many files/,
  );
});

test("credentials are those of the registry that is contacted", () => {
  assert.deepEqual(["Host/app", "user/app", "host:5000/app"].map(registryOf), ["Host", "docker.io", "host:5000"]);
});
