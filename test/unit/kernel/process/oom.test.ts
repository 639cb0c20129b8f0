/** Finding OOM kills in the kernel log. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { kernelLog } from "../../../../src/kernel/libc.ts";
import { OomLog } from "../../../../src/kernel/process/oom.ts";
import { withoutCapability } from "../../../support/privileges.ts";

const CGROUP = "docker-12ab.scope";
const killed = (cgroup: string, pid: number) =>
  `<6>[  12.3] oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=${cgroup},mems_allowed=0,oom_memcg=/system.slice/${cgroup},task_memcg=/system.slice/${cgroup},task=cat,pid=${pid},uid=0
<3>[  12.3] Memory cgroup out of memory: Killed process ${pid} (cat) total-vm:4520kB, anon-rss:256kB\n`;

test("each kill is reported once, for its own cgroup", () => {
  let text = killed(CGROUP, 70);
  const log = new OomLog(() => text);
  assert.equal(log.wasKilled(CGROUP, 70), false, "before this daemon");
  text += killed("docker-ff.scope", 80);
  assert.equal(log.wasKilled(CGROUP, 71), false, "another container's");
  text += killed(CGROUP, 72);
  assert.equal(log.wasKilled(CGROUP, 71), true, "a child of the first process");
  assert.equal(log.wasKilled(CGROUP, 71), false, "already reported");
  assert.equal(log.wasKilled("docker-ff.scope", 80), true, "queries for other cgroups do not consume it");
  text = killed(CGROUP, 73);
  assert.equal(log.wasKilled(CGROUP, 73), true, "the ring buffer has dropped earlier entries");
});

test("a kill that is logged without a cgroup is matched by pid", () => {
  let text = "";
  const log = new OomLog(() => text);
  text = "<3>[  12.3] Out of memory: Killed process 90 (a name) (x) total-vm:4520kB\n";
  assert.equal(log.wasKilled(CGROUP, 91), false);
  assert.equal(log.wasKilled(CGROUP, 90), true);
  assert.equal(log.wasKilled(CGROUP, 90), false);
});

test("the kernel's own log can be read", { skip: withoutCapability("CAP_SYSLOG") }, () => {
  assert.match(kernelLog(), /^<\d+>/);
});
