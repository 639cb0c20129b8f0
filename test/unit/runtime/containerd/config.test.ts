import assert from "node:assert/strict";
import { test } from "node:test";
import { containerdConfig, containerdPaths } from "../../../../src/runtime/containerd/config.ts";

test("containerd's configuration keeps to the given directories", () => {
  const text = containerdConfig(containerdPaths({ root: "/var/r", run: '/run/"q"' }));
  const paths = [...text.matchAll(/= "(\/[^\n]*)"$/gm)].map(([, path]) => path);
  assert.ok(
    paths.length === 4 && paths.every((path) => path?.startsWith("/var/r/") || path?.startsWith('/run/\\"q\\"/')),
  );
  assert.match(text, /io\.containerd\.grpc\.v1\.cri/);
});
