import assert from "node:assert/strict";
import { test } from "node:test";
import { parseChallenge } from "../../../../src/runtime/registry/auth-challenge.ts";

test("challenges of registries", () => {
  assert.deepEqual(parseChallenge('Bearer realm="https://a/t?x=1",service="r, s",scope="repository:a/b:pull,push"'), {
    scheme: "bearer",
    parameters: { realm: "https://a/t?x=1", service: "r, s", scope: "repository:a/b:pull,push" },
  });
  assert.deepEqual(parseChallenge("Basic realm=x"), { scheme: "basic", parameters: { realm: "x" } });
});
