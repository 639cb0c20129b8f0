/** Cleans up labs whose owner process (see owner.ts) has exited. */
import { existsSync, readdirSync } from "node:fs";
import { isAlive } from "../base/process/process.ts";
import { down } from "./lab.ts";
import { loadState } from "./state.ts";

/** Removes the orphaned labs and returns their names. */
export async function removeOrphans(runDir = "/run/skein"): Promise<string[]> {
  const names = existsSync(runDir) ? readdirSync(runDir, { withFileTypes: true }) : [];
  const dirs = names.filter((entry) => entry.isDirectory()).map((entry) => entry.name);
  const orphans = dirs.filter((name) => {
    const owner = loadState(name)?.owner;
    return owner !== undefined && !isAlive(owner);
  });
  for (const name of orphans) await down(name);
  return orphans;
}
