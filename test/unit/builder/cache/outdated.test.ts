/** Which steps of an existing cache are reused. */
import assert from "node:assert/strict";
import { chmodSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { hostPlatform } from "../../../../src/base/platform.ts";
import { cacheKeyOf } from "../../../../src/builder/cache/keys.ts";
import { lacksSetgid } from "../../../../src/builder/cache/outdated.ts";
import { parseDockerfile } from "../../../../src/builder/dockerfile/parse.ts";
import { planBuild } from "../../../../src/builder/plan/plan.ts";
import type { BuildRequest } from "../../../../src/builder/types.ts";

const request = {
  target: "",
  buildArgs: new Map(),
  allow: [],
  network: "",
  extraHosts: [],
  limits: {},
} as unknown as BuildRequest;

async function keyOfLast(lines: string): Promise<string> {
  const options = { request, platform: hostPlatform(), image: () => assert.fail() };
  const { target } = await planBuild(parseDockerfile(`FROM scratch AS one\nFROM scratch\n${lines}`), options);
  return cacheKeyOf("", target.steps.at(-1)?.work ?? assert.fail(), [], request).slice(0, 12);
}

test("stored keys stay valid, except those of steps that may have had another result", async () => {
  // The keys are those of existing caches.
  for (const [lines, stored, isReused] of [
    ["WORKDIR /app/", "1614ca9beedd", true],
    ["WORKDIR /app/\nRUN --mount=type=cache,target=/c make", "8cca4cffbfad", true],
    ["COPY --chown=5 --chmod=644 a *.go /d/", "5936f5aad037", true],
    ["ADD t.tar /", "711d94442233", true],
    ["ADD t.tar a /", "b095456e6851", false],
    ["ADD * /", "8e139630b242", false],
    ["COPY --chmod=a=rX a /", "82b00999313a", false],
    ["COPY --from=one a? /", "c4ea3a994012", false],
    ["COPY --from=one --exclude=[^a] . /", "eabe2a5328b8", false],
  ] as const) {
    assert.equal((await keyOfLast(lines)) === stored, isReused, lines);
  }
});

test("a step that dropped the setgid bit of a new directory is not reused", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "skein-outdated-"));
  t.after(() => rmSync(root, { recursive: true }));
  const layerWith = (modes: Readonly<Record<string, number>>) => {
    const dir = mkdtempSync(join(root, "layer-"));
    for (const [path, mode] of Object.entries(modes)) {
      mkdirSync(join(dir, path));
      chmodSync(join(dir, path), mode);
    }
    return dir;
  };
  const layer = { diffId: "", blob: { mediaType: "", digest: "", size: 0 } };
  const lacks = (...layers: Readonly<Record<string, number>>[]) =>
    lacksSetgid(
      { directories: async () => layers.map(layerWith) },
      { chain: "", layer },
      { kind: "directory", path: "/g/a/b", user: "" },
    );
  assert.equal(await lacks({ g: 0o2775, "g/a": 0o755, "g/a/b": 0o755 }, { g: 0o2775 }), true);
  assert.equal(await lacks({ g: 0o2775, "g/a": 0o2755, "g/a/b": 0o2755 }, { g: 0o2775 }), false);
  assert.equal(await lacks({ g: 0o775, "g/a": 0o755, "g/a/b": 0o755 }, { g: 0o775 }), false);
  assert.equal(await lacks({ g: 0o2775, "g/a": 0o755, "g/a/b": 0o755 }, { g: 0o2775, "g/a": 0o755 }), false);
});
