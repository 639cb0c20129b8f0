/** What the application benchmark does to a running stack. `host` has the application's leader. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { setTimeout as delay } from "node:timers/promises";
import { processRef, signal, terminate } from "../../src/base/process/process.ts";
import { hostOf } from "../../src/lab/lab.ts";
import type { Stack } from "../../test/support/applications/stacks.ts";
import type { Swarm } from "../../test/support/applications/swarm.ts";
import { cable, ensureDaemon } from "../../test/support/faults.ts";
import { HANG_TIMEOUT_MS } from "../../test/support/wait.ts";

const RELEASE_MB = 20;
/** Longer than Patroni's lease, and than either engine waits for a node. */
const LOST_MS = 40_000;
const FROZEN_MS = 5_000;

interface Incident {
  readonly title: string;
  readonly cause: (swarm: Swarm, host: string, stack: Stack) => Promise<void>;
}

export const incidents = {
  release: {
    title: "release",
    cause: async (swarm, _, { service, image }) => swarm.update(service, await swarm.pushRelease(image, RELEASE_MB)),
  },
  lost: {
    title: "lost node",
    async cause({ lab }, host) {
      cable(lab, host, false);
      await delay(LOST_MS);
      cable(lab, host, true);
    },
  },
  frozen: {
    title: "frozen node",
    async cause({ lab }, host) {
      // A paused machine's kernel is silent too, but its link stays up.
      const setPort = (...how: string[]) => execFileSync("ip", ["link", "set", lab.host(host).port, ...how]);
      const processes = descendantsOf(hostOf(lab.lab, host).state.init.pid).flatMap((pid) => processRef(pid) ?? []);
      setPort("nomaster");
      for (const one of processes) signal(one, "SIGSTOP");
      await delay(FROZEN_MS);
      setPort("master", lab.lab.spec.bridge);
      for (const one of processes) signal(one, "SIGCONT");
    },
  },
  upgrade: {
    title: "engine upgrade",
    async cause({ lab }, host) {
      const { daemon } = hostOf(lab.lab, host).state;
      assert.ok(daemon && (await terminate(daemon, "SIGTERM", HANG_TIMEOUT_MS)));
      await ensureDaemon(lab, host);
    },
  },
} satisfies Record<string, Incident>;

/** Includes the children of every thread, since Go programs fork on any. */
function descendantsOf(ancestor: number): number[] {
  const listed = execFileSync("ps", ["-eo", "pid=,ppid="], { encoding: "utf8" });
  const children = Map.groupBy(listed.matchAll(/(\d+) +(\d+)/g), ([, , parent]) => Number(parent));
  const below = (parent: number): number[] =>
    (children.get(parent) ?? []).flatMap(([, pid]) => [Number(pid), ...below(Number(pid))]);
  return below(ancestor);
}
