import assert from "node:assert/strict";
import { test } from "node:test";
import {
  bestFor,
  formatPlatform,
  hostPlatform,
  normalPlatform,
  parsePlatform,
  runsOn,
} from "../../../src/base/platform.ts";

const shown = (text: string) => formatPlatform(parsePlatform(text));

test("platform aliases are normalized", () => {
  const spellings: Record<string, string[]> = {
    "linux/amd64": ["amd64", "x86_64", "x86-64", "linux/x86_64", "LINUX/AMD64", "linux/amd64/v1"],
    "linux/arm64": ["arm64", "aarch64", "linux/aarch64", "linux/arm64/v8", "linux/arm64/8", "linux/arm64/v8.0"],
    "linux/arm64/v9": ["linux/arm64/9", "linux/arm64/v9.0"],
    "linux/arm/v7": ["arm", "armhf", "linux/arm", "linux/arm/7", "linux/armhf"],
    "linux/arm/v6": ["armel", "linux/arm/6"],
    "linux/386": ["i386", "386", "linux/i686"],
    "darwin/arm64": ["macos/arm64"],
  };
  for (const [usual, others] of Object.entries(spellings)) {
    for (const text of [usual, ...others]) assert.equal(shown(text), usual, text);
  }
  assert.deepEqual(parsePlatform("linux"), hostPlatform());
  // JavaScript's inherited property names have no special meaning.
  for (const name of ["__proto__", "constructor"]) assert.equal(shown(`linux/${name}`), `linux/${name}`);
  for (const text of ["", "a/b/c/d", "linux/", "linux/am d64"]) {
    assert.throws(() => parsePlatform(text), /invalid platform specifier/);
  }
});

test("older variants run on newer ones, and the nearest is preferred", () => {
  const named = (text: string) => normalPlatform(parsePlatform(text));
  assert.ok(runsOn(named("linux/arm/v7"), named("linux/arm/v6")));
  assert.ok(!runsOn(named("linux/arm/v6"), named("linux/arm/v7")));
  assert.ok(!runsOn(named("linux/amd64"), named("linux/amd64/v3")));
  assert.ok(!runsOn(named("linux/amd64"), named("linux/arm64")));
  const all = ["linux/s390x", "linux/arm/v5", "linux/arm/v6", "linux/arm64/v8", "windows/amd64"];
  assert.equal(bestFor(named("arm"), all, named), "linux/arm/v6");
  assert.equal(bestFor(named("aarch64"), all, named), "linux/arm64/v8");
  assert.equal(bestFor(named("amd64"), all, named), undefined);
});
