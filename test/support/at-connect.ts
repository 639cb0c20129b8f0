/** Helpers for running a lab host with `vip-at-connect`. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { terminate } from "../../src/base/process/process.ts";
import { startDaemon } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import type { TestLab } from "./lab.ts";

/**
 * This machine's cgroup v2 mount options, or undefined if it is not mounted. A new mount overwrites them for all
 * mounts.
 */
export const unifiedOptions = /^\S+ \S+ cgroup2 (\S+)/m.exec(readFileSync("/proc/self/mounts", "utf8"))?.[1];

export const hasUnified = async (lab: TestLab, host: string): Promise<boolean> =>
  (await lab.in(host, "stat", "-f", "-c", "%T", "/sys/fs/cgroup", "/sys/fs/cgroup/unified")).stdout.includes(
    "cgroup2fs",
  );

/** Mounts cgroup v2 on a lab host. On a machine with both versions, lab hosts otherwise see only v1. */
export async function showUnified(lab: TestLab, host: string): Promise<void> {
  if (await hasUnified(lab, host)) return;
  const mount = `mkdir /run/cgroup2 && mount -n -t cgroup2 -o ${unifiedOptions} cgroup2 /run/cgroup2`;
  const { code, stderr } = await lab.in(host, "sh", "-c", mount);
  assert.equal(code, 0, stderr);
}

export async function restartAtConnect(lab: TestLab, name: string, on: boolean): Promise<void> {
  const { host, state } = hostOf(lab.lab, name);
  if (state.daemon) assert.ok(await terminate(state.daemon, "SIGTERM", 20_000));
  writeFileSync(`${host.stateDir}/engine.json`, JSON.stringify({ "vip-at-connect": on }));
  lab.lab.state.running[name] = await startDaemon(host, state, "skeind");
}
