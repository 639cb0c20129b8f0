/** Inline cache metadata, which `--cache-from` reads from an image. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cacheNote, type DoneStep, inlineCacheRecords } from "../../../../src/builder/cache/inline.ts";
import { chainIds } from "../../../../src/runtime/images/manifest.ts";

const key = (digit: string) => digit.repeat(64);
const layers = ["a", "b", "c"].map((digit) => {
  const diffId = `sha256:${key(digit)}`;
  return { diffId, blob: { mediaType: "layer", digest: diffId, size: 1 } };
});
const chains = chainIds(layers.map(({ diffId }) => diffId));
const imageOf = (document: object) => ({
  config: Buffer.from(JSON.stringify(document)),
  layers,
  chain: "",
  manifest: "",
});

/** On a base of one layer. */
const steps: DoneStep[] = [
  { keys: [key("1"), key("2")], layers: 2, wrote: true, description: "COPY", at: 5 },
  { keys: [key("3")], layers: 2, wrote: false, description: "RUN true", at: 6 },
  { keys: [key("4")], layers: 3, wrote: true, description: "RUN x", at: 7 },
];

test("records written to an image can be imported by each of their keys", () => {
  const lent = inlineCacheRecords(imageOf({ os: "linux", ...cacheNote(steps) }));
  assert.equal(lent.size, 4);
  assert.deepEqual(lent.get(key("2")), {
    id: key("1"),
    keys: [key("2")],
    chain: chains[1],
    parent: chains[0],
    createdAt: 5,
    layer: layers[1],
  });
  assert.deepEqual(lent.get(key("3")), { id: key("3"), keys: [], chain: chains[1], parent: chains[1], createdAt: 6 });
  assert.equal(lent.get(key("4"))?.chain, chains[2]);
});

test("an image with missing or invalid metadata yields no records", () => {
  const step = { keys: [key("1")], layers: 9, wrote: true, description: "", at: 1 };
  for (const note of [undefined, 5, [{ keys: "x" }], [step], [{ ...step, layers: 0 }], [{ ...step, keys: [] }]]) {
    assert.equal(inlineCacheRecords(imageOf({ "skein.cache.v1": note })).size, 0, JSON.stringify(note));
  }
});
