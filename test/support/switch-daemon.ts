/** Upgrades or downgrades a lab host. */
import assert from "node:assert/strict";
import { childrenOf, processRef, startDetached, terminate } from "../../src/base/process/process.ts";
import { daemonCommand, inside, respondsToPing, startDaemon } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { saveState } from "../../src/lab/state.ts";
import type { TestLab } from "./lab.ts";
import { eventually, HANG_TIMEOUT_MS } from "./wait.ts";

/** Replaces the host's daemon with `program`, or with this checkout's. */
export async function switchDaemon({ lab }: TestLab, name: string, program?: string): Promise<void> {
  const { host, state } = hostOf(lab, name);
  assert.ok(state.daemon && (await terminate(state.daemon, "SIGTERM", HANG_TIMEOUT_MS)));
  if (program === undefined) lab.state.running[name] = await startDaemon(host, state);
  else {
    const outer = startDetached(inside(state, [program, ...daemonCommand(host).slice(1)]), host.logFile);
    await eventually("the other daemon responds", () => respondsToPing(host.socket));
    const [daemon] = childrenOf(outer.pid).map(processRef);
    assert.ok(daemon);
    lab.state.running[name] = { ...state, daemon };
  }
  saveState(lab.state);
}
