import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { defaultOciRuntime, findRuntimes, recordedRuntime, runtimeNamed } from "../../../src/runtime/oci.ts";
import { runtimeWrapper } from "../../../src/runtime/oci-wrapper.ts";
import { restoreNullDevice } from "../../../src/runtime/tasks/null-device.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-oci-"));
after(() => rmSync(dir, { recursive: true }));
for (const [where, name, version, mode] of [
  ["a", "runc", "1.4.3", 0o755],
  ["b", "runc", "1.4.3", 0o755],
  ["b", "crun", "1.32", 0o755],
  ["c", "crun", "1.32", 0o644],
  ["d", "crun", "1.31", 0o755],
] as const) {
  mkdirSync(join(dir, where), { recursive: true });
  writeFileSync(join(dir, where, name), `#!/bin/sh\necho ${name} version ${version}\n`, { mode });
}
const path = (...names: string[]) => names.map((name) => join(dir, name)).join(":");

test("runc is the default; non-executable files are ignored", () => {
  const names = (...given: Parameters<typeof findRuntimes>) => findRuntimes(...given).map(({ name }) => name);
  assert.deepEqual(findRuntimes(undefined, path("a", "b"))[0], { name: "runc", path: join(dir, "a/runc") });
  assert.deepEqual(names(undefined, path("c", "a")), ["runc"]);
  assert.deepEqual(names(undefined, path("b")), ["runc", "crun"]);
  assert.deepEqual(names("crun", path("b")), ["crun", "runc"]);
  assert.deepEqual(names(undefined, ""), []);
  assert.throws(() => findRuntimes("crun", path("a")), /--default-runtime crun: not found; available: runc/);
});

test("runc takes the place of a crun with known faults, until it is upgraded, unless the operator names the program", () => {
  const old = findRuntimes("crun", path("d", "a"));
  const chosen = () => [defaultOciRuntime(old)?.name, runtimeNamed(old, "").name, recordedRuntime(old, "crun")];
  assert.deepEqual(chosen(), ["runc", "runc", "runc"]);
  assert.throws(() => runtimeNamed(findRuntimes(undefined, path("d")), ""), /crun before 1\.32 .* install runc/);
  const named = findRuntimes(undefined, path("a"), [{ name: "crun", path: join(dir, "d/crun") }]);
  assert.equal(runtimeNamed(named, "crun").name, "crun");
  writeFileSync(join(dir, "d/crun"), "#!/bin/sh\necho crun version 1.32.1\n");
  assert.deepEqual(chosen(), ["crun", "crun", "crun"]);
});

test("a changed mode of the null device is restored", { skip: process.getuid?.() !== 0 && "needs root" }, () => {
  const standIn = join(dir, "null");
  writeFileSync(standIn, "", { mode: 0o600 });
  restoreNullDevice(standIn);
  assert.equal(statSync(standIn).mode & 0o7777, 0o666);
});

test("a runtime is named as Docker names it", () => {
  const both = findRuntimes(undefined, path("b"));
  assert.equal(runtimeNamed(both, "").name, "runc");
  assert.equal(recordedRuntime(both, "io.containerd.runc.v2"), "io.containerd.runc.v2");
  assert.equal(runtimeNamed(both, "crun").path, join(dir, "b/crun"));
  assert.equal(runtimeNamed(both, "io.containerd.runc.v2").name, "runc");
  assert.throws(() => runtimeNamed(both, "kata"), /unknown or invalid runtime name: kata/);
  assert.throws(() => runtimeNamed([], ""), /no OCI runtime is installed/);
});

test("crun runs with its container's OOM score when it starts a process, and otherwise keeps the shim's", () => {
  const crun = { name: "crun", path: join(dir, "print-score") };
  writeFileSync(crun.path, "#!/bin/sh\ncat /proc/self/oom_score_adj\n", { mode: 0o755 });
  const wrap = runtimeWrapper(join(dir, "wrappers"), false, "");
  const [low, high] = [wrap(crun, 998), wrap(crun, 999)];
  const score = (program: string, command: string) => Number(execFileSync(program, ["--root", "/r", command, "id"]));
  assert.deepEqual([score(low.path, "exec"), score(high.path, "exec"), score(high.path, "create")], [998, 999, 999]);
  assert.equal(score(high.path, "kill"), score(crun.path, "kill"));
});
