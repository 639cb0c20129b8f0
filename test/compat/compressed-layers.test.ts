/**
 * A layer that an earlier version has pushed is compressed to the same bytes again, because other nodes fetch it by that
 * digest. The fixture has the labels that each version, with its own zlib, gave to the layer below.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { knownCompressed, LayerCompression } from "../../src/runtime/images/compressed-layers.ts";
import { mediaTypes } from "../../src/runtime/images/manifest.ts";
import { FIXTURES } from "./fixture.ts";

const text = Buffer.from(Array.from({ length: 150_000 }, (_, line) => `${line ** 2}\n`).join(""));
const archive = Buffer.concat([text, createHash("shake128", { outputLength: 3 << 19 }).digest(), text]);
const digest = `sha256:${createHash("sha256").update(archive).digest("hex")}`;
const layer = { mediaType: mediaTypes.dockerLayer, digest, size: archive.length };
const stored = JSON.parse(readFileSync(join(FIXTURES, "compressed-layers-1.json"), "utf8"));

for (const [version, labels] of Object.entries(stored)) {
  test(`a layer that ${version} has pushed keeps its digest`, async () => {
    const containerd = { call: () => ({}), content: { info: async () => ({ info: { labels } }) } };
    const known = await knownCompressed(containerd as never, layer);
    assert.ok(known);
    const compression = new LayerCompression(layer, () => Readable.from([archive]), known.method);
    await buffer(compression.open());
    assert.deepEqual(compression.sent, known.descriptor);
  });
}
