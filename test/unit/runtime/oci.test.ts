import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { findRuntimes, runtimeNamed } from "../../../src/runtime/oci.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-oci-"));
after(() => rmSync(dir, { recursive: true }));
for (const [where, name, mode] of [
  ["a", "runc", 0o755],
  ["b", "runc", 0o755],
  ["b", "crun", 0o755],
  ["c", "crun", 0o644],
  ["d", "crun", 0o755],
] as const) {
  mkdirSync(join(dir, where), { recursive: true });
  writeFileSync(join(dir, where, name), "", { mode });
}
const path = (...names: string[]) => names.map((name) => join(dir, name)).join(":");

test("crun is the default, runc if it is the only one or requested; non-executable files are ignored", () => {
  const names = (...given: Parameters<typeof findRuntimes>) => findRuntimes(...given).map(({ name }) => name);
  assert.deepEqual(findRuntimes(undefined, path("a", "b")), [
    { name: "crun", path: join(dir, "b/crun") },
    { name: "runc", path: join(dir, "a/runc") },
  ]);
  assert.deepEqual(names(undefined, path("c", "a")), ["runc"]);
  assert.deepEqual(names(undefined, path("d")), ["crun"]);
  assert.deepEqual(names("runc", path("b")), ["runc", "crun"]);
  assert.deepEqual(names(undefined, ""), []);
  assert.throws(() => findRuntimes("crun", path("a")), /--default-runtime crun: not found; available: runc/);
});

test("a crun before 1.0 is used only on request", () => {
  for (const [version, first] of [
    ["0.17", "runc"],
    ["1.8.1", "crun"],
  ] as const) {
    mkdirSync(join(dir, version));
    writeFileSync(join(dir, version, "crun"), `#!/bin/sh\necho "crun version ${version}"\n`, { mode: 0o755 });
    const both = findRuntimes(undefined, path(version, "a"));
    assert.equal(runtimeNamed(both, "").name, first);
    assert.equal(runtimeNamed(both, "crun").path, join(dir, version, "crun"));
    assert.equal(findRuntimes("crun", path(version, "a"))[0]?.name, "crun");
  }
});

test("a runtime is named as Docker names it", () => {
  const both = findRuntimes(undefined, path("b"));
  assert.equal(runtimeNamed(both, "").name, "crun");
  assert.equal(runtimeNamed(both, "crun").path, join(dir, "b/crun"));
  assert.equal(runtimeNamed(both, "io.containerd.runc.v2").name, "runc");
  assert.throws(() => runtimeNamed(both, "kata"), /unknown or invalid runtime name: kata/);
  assert.throws(() => runtimeNamed([], ""), /no OCI runtime is installed/);
});
