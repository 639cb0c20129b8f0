import assert from "node:assert/strict";
import { test } from "node:test";
import { familiar, splitReference, withDefaultTag } from "../../../../src/base/image-reference.ts";
import { matchesReference } from "../../../../src/engine/images/images.ts";

test("image references", () => {
  assert.equal(familiar("docker.io/library/alpine:latest"), "alpine:latest");
  assert.equal(familiar("docker.io/a/b:1"), "a/b:1");
  assert.deepEqual(splitReference("localhost:5000/a/b:c"), { repository: "localhost:5000/a/b", tag: "c", digest: "" });
  assert.equal(withDefaultTag("localhost:5000/a"), "localhost:5000/a:latest");
  assert.throws(() => splitReference("UP"), /must be lowercase/);
  assert.throws(() => splitReference("a b"), /invalid reference format/);
  assert.equal(matchesReference("a/b:1", "a/*"), true);
  assert.equal(matchesReference("a/b/c:1", "a/*"), false);
  assert.equal(matchesReference("host:5000/a/b@sha256:12", "host:5000/a/b"), true);
  assert.equal(matchesReference("host:5000/a/b@sha256:12", "host:5000/a/c"), false);
});
