import assert from "node:assert/strict";
import { test } from "node:test";
import {
  familiar,
  isImageReference,
  normalise,
  parseReference,
  splitReference,
  withTag,
} from "../../../src/base/image-reference.ts";

const digest = `sha256:${"a".repeat(64)}`;

test("splitReference keeps the spelling and parseReference adds Docker Hub's defaults", () => {
  assert.deepEqual(splitReference(`alpine:3@${digest}`), { repository: "alpine", tag: "3", digest });
  assert.deepEqual(parseReference(`alpine:3@${digest}`), {
    domain: "docker.io",
    path: "library/alpine",
    tag: "3",
    digest,
  });
  assert.deepEqual(splitReference("[fd00::1]:5000/a"), { repository: "[fd00::1]:5000/a", tag: "", digest: "" });
  assert.deepEqual(parseReference("[fd00::1]:5000/a"), { domain: "[fd00::1]:5000", path: "a" });
});

test("all entry points reject an invalid reference, with Docker's message", () => {
  for (const [text, message] of [
    ["Alpine", "invalid reference format: repository name (library/Alpine) must be lowercase"],
    ["a b", "invalid reference format"],
    ["a:", "invalid reference format"],
    ["a..b/c", "invalid reference format"],
    ["a@sha256:12", "invalid reference format"],
    [`a@${digest}@${digest}`, "invalid reference format"],
    [`a@sha256:${"a".repeat(32)}`, "invalid checksum digest length"],
    [`a@sha256:${"A".repeat(64)}`, "invalid checksum digest format"],
    [`a@md5:${"a".repeat(32)}`, "unsupported digest algorithm"],
    [`a/${"b".repeat(254)}`, "repository name must not be more than 255 characters"],
  ] as const) {
    assert.throws(() => splitReference(text), { code: "invalid", message }, text);
    assert.throws(() => parseReference(text), { code: "invalid", message }, text);
    assert.equal(isImageReference(text), false, text);
  }
});

test("an image ID is not a reference", () => {
  assert.equal(isImageReference("f".repeat(64)), false);
  assert.throws(() => parseReference("f".repeat(64)), /cannot specify 64-byte hexadecimal strings/);
});

test("a service may name a SHA-512 digest, which the image store does not support", () => {
  const text = `a@sha512:${"a".repeat(128)}`;
  assert.equal(isImageReference(text), true);
  assert.throws(() => parseReference(text), /unsupported digest algorithm/);
});

test("withTag replaces the tag and validates the new one", () => {
  assert.equal(withTag("host:5000/a:old", "new"), "host:5000/a:new");
  assert.equal(withTag("a:old", ""), "a:old");
  assert.throws(() => withTag("a", "-x"), /invalid tag format/);
});

test("references: Docker's defaults, and invalid input", () => {
  const cases: [string, string][] = [
    ["alpine", "docker.io/library/alpine:latest"],
    ["alpine:3", "docker.io/library/alpine:3"],
    ["me/app", "docker.io/me/app:latest"],
    ["index.docker.io/library/alpine", "docker.io/library/alpine:latest"],
    ["localhost/x", "localhost/x:latest"],
    ["127.0.0.1:5000/a/b:t", "127.0.0.1:5000/a/b:t"],
    ["reg.example.com/a__b/c-d.e", "reg.example.com/a__b/c-d.e:latest"],
    [`alpine@${digest}`, `docker.io/library/alpine@${digest}`],
    [`alpine:3@${digest}`, `docker.io/library/alpine@${digest}`],
  ];
  for (const [from, to] of cases) assert.equal(normalise(from), to);
  assert.equal(familiar("docker.io/library/alpine:3"), "alpine:3");
  assert.equal(familiar("docker.io/me/app:1"), "me/app:1");
  assert.equal(familiar("localhost/x:1"), "localhost/x:1");
  assert.equal(parseReference("a:b").tag, "b");
  for (const bad of [
    "",
    ":x",
    "a b",
    "A",
    "a:",
    "a@sha256:12",
    "a//b",
    "a/../b",
    `a:${"x".repeat(129)}`,
    "f".repeat(64),
  ]) {
    assert.throws(() => normalise(bad), { code: "invalid" }, bad);
  }
  assert.throws(() => normalise("Alpine"), /repository name \(library\/Alpine\) must be lowercase/);
});
