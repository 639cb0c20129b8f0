import assert from "node:assert/strict";
import { test } from "node:test";
import { chainIds } from "../../../../src/runtime/images/manifest.ts";
import { planRemoval } from "../../../../src/runtime/images/remove.ts";
import type { Image } from "../../../../src/runtime/types.ts";

const image = (id: string, references: string[], layers: string[], repoDigests: string[] = []): Image => ({
  id: `sha256:${id.repeat(64)}`,
  references,
  repoDigests,
  created: "",
  size: 0,
  config: {},
  layers,
  os: "linux",
  architecture: "amd64",
  history: [],
});

test("removal: names go one by one, the digest with a repository's last tag, shared layers stay", () => {
  const digest = `docker.io/library/a@sha256:${"0".repeat(64)}`;
  const a = image("a", ["docker.io/library/a:1", "docker.io/library/a:2"], ["sha256:1", "sha256:2"], [digest]);
  const b = image("b", ["docker.io/library/b:1"], ["sha256:1"]);
  const free = { force: false, user: undefined };
  assert.deepEqual(planRemoval(a, "docker.io/library/a:1", [a, b], free), {
    untag: ["docker.io/library/a:1"],
    deleteImage: false,
    deletedLayers: [],
  });
  assert.throws(() => planRemoval(a, undefined, [a, b], free), /must be forced/);
  const byId = planRemoval(a, undefined, [a, b], { ...free, force: true });
  assert.deepEqual(byId.untag, [...a.references, digest]);
  assert.deepEqual(byId.deletedLayers, [chainIds(a.layers)[1]]);
  const one = image("c", ["docker.io/library/a:1"], [], [digest]);
  assert.deepEqual(planRemoval(one, "docker.io/library/a:1", [one], free).untag, ["docker.io/library/a:1", digest]);
  assert.throws(() => planRemoval(b, undefined, [b], { force: false, user: "x" }), /must be forced/);
  assert.equal(planRemoval(b, undefined, [b], { force: true, user: "x" }).deleteImage, false);
});
