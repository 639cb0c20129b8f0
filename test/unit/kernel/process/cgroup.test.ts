import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTrees } from "../../../../src/kernel/process/cgroup.ts";

test("cgroup trees: v1, hybrid and unified", () => {
  const v1 =
    "30 25 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n31 25 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct";
  const v2 = "32 25 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw";
  const hybrid = parseTrees(`${v1}\n${v2}`);
  assert.equal(hybrid.unified, false);
  assert.equal(hybrid.mounts.get("cpuacct"), "/sys/fs/cgroup/cpu,cpuacct");
  assert.equal(hybrid.roots.length, 3);
  const unified = parseTrees("32 25 0:28 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw");
  assert.ok(unified.unified && unified.mounts.get("") === "/sys/fs/cgroup");
});
