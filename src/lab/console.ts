/**
 * Runs a lab's web console as a background process that stops with the lab, so that `npm start` can print a link to it.
 */
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { type Clock, sleep, systemClock } from "../base/time/clock.ts";
import { terminate, isAlive, processRef, spawnDetached } from "../base/process/process.ts";
import type { LabSpec } from "./spec.ts";
import { type LabState, saveState } from "./state.ts";

const skein = fileURLToPath(new URL("../../bin/skein", import.meta.url));
const START_TIMEOUT_MS = 10_000;

export async function stopConsole(state: LabState): Promise<void> {
  if (state.console) await terminate(state.console, "SIGTERM", 2_000);
}

/**
 * Starts or restarts the console and returns its link. Returns undefined on failure, since the lab is usable without
 * it.
 */
export async function startLabConsole(
  { spec, state }: { readonly spec: LabSpec; readonly state: LabState },
  clock: Clock = systemClock,
): Promise<string | undefined> {
  const [manager] = spec.hosts;
  if (!manager) return undefined;
  await stopConsole(state);
  // Try the default port first, then any free port in case another console uses it.
  for (const port of ["7373", "0"]) {
    const file = join(spec.runDir, "console.log");
    rmSync(file, { force: true });
    const args = ["console", "--change", "--port", port, "--host", `unix://${manager.socket}`];
    const { pid } = spawnDetached([skein, ...args], file);
    const ref = pid === undefined ? undefined : processRef(pid);
    const deadline = clock.steady() + START_TIMEOUT_MS;
    while (isAlive(ref) && clock.steady() < deadline) {
      const link = /^http:\/\/\S+$/m.exec(readFileSync(file, "utf8"))?.[0];
      if (link && ref) {
        state.console = ref;
        saveState(state);
        return link;
      }
      await sleep(clock, 50);
    }
    if (ref) await terminate(ref, "SIGKILL", 1_000);
  }
  return undefined;
}
