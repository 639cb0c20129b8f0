import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { findRuntimes, runtimeNamed, runtimeWrapper } from "../../../src/runtime/oci.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-oci-"));
after(() => rmSync(dir, { recursive: true }));
for (const [where, name, version, mode] of [
  ["a", "runc", "1.4.3", 0o755],
  ["b", "runc", "1.4.3", 0o755],
  ["b", "crun", "1.28", 0o755],
  ["c", "crun", "1.28", 0o644],
  ["d", "crun", "1.8.1", 0o755],
] as const) {
  mkdirSync(join(dir, where), { recursive: true });
  writeFileSync(join(dir, where, name), `#!/bin/sh\necho ${name} version ${version}\n`, { mode });
}
const path = (...names: string[]) => names.map((name) => join(dir, name)).join(":");

test("a current crun is the default, an older one only if it is requested or alone; non-executable files are ignored", () => {
  const names = (...given: Parameters<typeof findRuntimes>) => findRuntimes(...given).map(({ name }) => name);
  assert.deepEqual(findRuntimes(undefined, path("a", "b")), [
    { name: "crun", path: join(dir, "b/crun") },
    { name: "runc", path: join(dir, "a/runc") },
  ]);
  assert.deepEqual(names(undefined, path("c", "a")), ["runc"]);
  assert.deepEqual(names(undefined, path("d")), ["crun"]);
  assert.deepEqual(names(undefined, path("d", "a")), ["runc", "crun"]);
  assert.deepEqual(names("crun", path("d", "a")), ["crun", "runc"]);
  assert.deepEqual(names("runc", path("b")), ["runc", "crun"]);
  assert.deepEqual(names(undefined, path("b"), [], true), ["runc", "crun"]);
  assert.deepEqual(names(undefined, ""), []);
  assert.throws(() => findRuntimes("crun", path("a")), /--default-runtime crun: not found; available: runc/);
});

test("a runtime is named as Docker names it", () => {
  const both = findRuntimes(undefined, path("b"));
  assert.equal(runtimeNamed(both, "").name, "crun");
  assert.equal(runtimeNamed(both, "crun").path, join(dir, "b/crun"));
  assert.equal(runtimeNamed(both, "io.containerd.runc.v2").name, "runc");
  assert.throws(() => runtimeNamed(both, "kata"), /unknown or invalid runtime name: kata/);
  assert.throws(() => runtimeNamed([], ""), /no OCI runtime is installed/);
});

test("crun runs with its container's OOM score when it starts a process, and otherwise keeps the shim's", () => {
  const crun = { name: "crun", path: join(dir, "print-score") };
  writeFileSync(crun.path, "#!/bin/sh\ncat /proc/self/oom_score_adj\n", { mode: 0o755 });
  const wrap = runtimeWrapper(join(dir, "wrappers"), false);
  const [low, high] = [wrap(crun, 998), wrap(crun, 999)];
  const score = (program: string, command: string) => Number(execFileSync(program, ["--root", "/r", command, "id"]));
  assert.deepEqual([score(low.path, "exec"), score(high.path, "exec"), score(high.path, "create")], [998, 999, 999]);
  assert.equal(score(high.path, "kill"), score(crun.path, "kill"));
});
