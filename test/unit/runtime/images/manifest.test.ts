/** Manifests and image configurations are decoded as by Go; platforms match as in Docker. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { amd64Level } from "../../../../src/base/cpu-level.ts";
import { isCompatible, parsePlatform } from "../../../../src/base/platform.ts";
import { draftOf } from "../../../../src/builder/plan/image-config.ts";
import { chainIds, parseConfig, parseManifest } from "../../../../src/runtime/images/manifest.ts";

const json = (value: unknown) => Buffer.from(JSON.stringify(value));

test("keys of a configuration match in any case, at any depth; keys of labels stay as they are", () => {
  const config = { EntryPoint: ["a"], user: "u", LABELS: { user: "x", User: "y" }, healthcheck: { test: ["NONE"] } };
  const bytes = json({ OS: "linux", Config: config, RootFS: { Diff_IDs: [] }, History: [{ Created_By: "z" }] });
  const expected = { Entrypoint: ["a"], User: "u", Labels: { user: "x", User: "y" }, Healthcheck: { Test: ["NONE"] } };
  const parsed = parseConfig(bytes);
  assert.deepEqual([parsed.config, parsed.rootfs.diff_ids, parsed.history], [expected, [], [{ created_by: "z" }]]);
  assert.deepEqual(draftOf(bytes).config, expected, "a build inherits them");
});

test("of two spellings the last wins, and an invalid value in another spelling does not make an image unreadable", () => {
  const configOf = (config: object) => parseConfig(json({ config, rootfs: {} })).config;
  assert.deepEqual(configOf({ User: "a", user: "b", cmd: ["c"], Cmd: ["d"] }), { User: "b", Cmd: ["d"] });
  assert.deepEqual(configOf({ User: "a", user: null, env: 7 }), { User: "a" });
  assert.throws(() => configOf({ Env: 7 }), /invalid image configuration at config.Env/);
});

test("the amd64 level needs every flag of it and of the lower levels", () => {
  const v2 = "fpu pni ssse3 cx16 sse4_1 sse4_2 popcnt lahf_lm";
  const v3 = `${v2} fma movbe xsave avx f16c abm bmi1 avx2 bmi2`;
  const v4 = `${v3} avx512f avx512dq avx512cd avx512bw avx512vl`;
  const levels = ["fpu", v2, v3, v4, v4.replace(" movbe", "")].map((flags) =>
    amd64Level(`cpu\t: 0\nflags\t\t: ${flags}\n`),
  );
  assert.deepEqual(levels, ["v1", "v2", "v3", "v4", "v2"]);
  assert.equal(amd64Level(""), "v1");
});

test("a 64-bit platform is compatible with its 32-bit one, not the reverse", () => {
  const compatible = (wanted: string, have: string) => isCompatible(parsePlatform(wanted), parsePlatform(have));
  assert.ok(compatible("linux/amd64", "linux/386") && compatible("linux/arm64", "linux/arm/v6"));
  assert.ok(!compatible("linux/386", "linux/amd64") && !compatible("linux/amd64", "windows/386"));
});

test("an invalid manifest is refused with the path of the field", () => {
  assert.throws(() => parseManifest(Buffer.from('{"schemaVersion":2}')), /invalid image manifest at config/);
  assert.throws(() => parseManifest(Buffer.from("nonsense")), /invalid image manifest/);
});

test("chain ids are the names that containerd gives to the snapshots of an image", () => {
  const diffIds = [
    "sha256:0071196a5ab2c6bbe9cd44e9e703c90bd5eaac710c4ef7937d478a22cb9c6ba9",
    "sha256:712d5c1d64b9774b42ade69025c68123109b37f9bec65671d75bf732fd52cb39",
    "sha256:37034e51862debadb1cb879485e8a07e63180a1af068a745b35a7b90deb687ce",
  ];
  // From `ctr snapshots ls`, after containerd 2.1.9 imported an image with these layers.
  assert.deepEqual(chainIds(diffIds), [
    "sha256:0071196a5ab2c6bbe9cd44e9e703c90bd5eaac710c4ef7937d478a22cb9c6ba9",
    "sha256:dc9c79978600b8e3c05e563d4384b7a2e06af0a12388472c3e48d53f2ca0ac64",
    "sha256:1ac9e8498e39581f628aaeaa3608c5522b53f24903de90938073009513ed2285",
  ]);
});
