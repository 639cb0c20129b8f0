/** Image configurations are decoded as by Go; platforms match as in Docker. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { amd64Level } from "../../../../src/base/cpu-level.ts";
import { isCompatible, parsePlatform } from "../../../../src/base/platform.ts";
import { draftOf } from "../../../../src/builder/plan/image-config.ts";
import { parseConfig } from "../../../../src/runtime/images/manifest.ts";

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
